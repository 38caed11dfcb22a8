//! The attribute [`macro@needs`]. Rust's test harness can skip a test only if it is compiled as ignored, so this decides then.
//!
//! It is apart from `stead-test-needs` so that only tests are compiled again when a program is installed.
#![allow(clippy::panic, reason = "a panic in an attribute is a compile error")]

use proc_macro::{Group, TokenStream, TokenTree};
use stead_test_needs::{is_known, reason_not_to_run};

/// Declares what a test needs: `root`, `namespaces`, `release_tier`, and programs in quotes. It stands above `#[test]`.
///
/// ```text
/// #[needs(root, "nft")]
/// #[test]
/// fn a_closed_gate_drops_packets() { … }
/// ```
#[proc_macro_attribute]
pub fn needs(arguments: TokenStream, test: TokenStream) -> TokenStream {
    let arguments = arguments.to_string();
    let needed: Vec<&str> = arguments.split(',').map(|thing| thing.trim().trim_matches('"')).collect();
    if let Some(unknown) = needed.iter().find(|thing| !is_known(thing)) {
        panic!("unknown prerequisite {unknown:?}: add its package to chaos-tests/needs/src/prerequisite.rs");
    }
    let mut tokens: Vec<TokenTree> = test.into_iter().collect();
    let Some(TokenTree::Group(body)) = tokens.pop() else { panic!("`needs` belongs on a test function") };
    let is_test = |token: &TokenTree| matches!(token, TokenTree::Group(group) if is_test_attribute(group));
    assert!(tokens.iter().any(is_test), "put `needs` above the attribute `test`");

    let mut statements = parse(&format!("if !::stead_test_needs::go_on(&{needed:?}) {{ return; }}"));
    statements.extend(body.stream());
    let mut checked_body = Group::new(body.delimiter(), statements);
    checked_body.set_span(body.span());

    let ignore = reason_not_to_run(&needed).map(|reason| format!("#[{IGNORE} = \"not run: {reason}\"]"));
    let mut test = parse(&ignore.unwrap_or_default());
    test.extend(tokens);
    test.extend([TokenTree::Group(checked_body)]);
    test
}

/// `tidy` forbids this attribute in the source.
const IGNORE: &str = "ignore";

fn is_test_attribute(attribute: &Group) -> bool {
    attribute.stream().into_iter().any(|token| token.to_string() == "test")
}

fn parse(code: &str) -> TokenStream {
    code.parse().expect("the generated code is valid")
}
