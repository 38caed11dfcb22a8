//! Runs every fuzz target on its corpus and on mutations of it.
//!
//! Set `STEAD_MUTATIONS=1000000` for a longer run.
#![allow(missing_docs, clippy::panic)]

mod sys;

use std::panic::{AssertUnwindSafe, catch_unwind};
use stead_lab::fuzz::{TARGETS, Target, corpus, mutation::mutate};
use stead_sim::rng::Rng;

#[global_allocator]
static MEMORY: sys::Counted = sys::Counted;

/// Per target.
const MUTATIONS: u64 = 4_000;
/// A parser's memory limit: a base amount, and an amount per input byte.
const BYTES_MAX: (usize, usize) = (4 << 20, 200);

#[test]
fn no_input_makes_a_parser_panic_or_exceed_its_memory_limit() {
    let mutations =
        std::env::var("STEAD_MUTATIONS").map_or(MUTATIONS, |given| given.parse().expect("a number"));
    for target in TARGETS {
        let corpus = corpus::of(target.name).expect("its corpus is in the repository");
        let read = corpus.iter().filter(|input| try_out(&target, input)).count();
        assert!(read > 0, "{}: none of the {} corpus inputs was accepted", target.name, corpus.len());
        let mut rng = Rng::new(1);
        let mut place = || corpus.get(rng.place(corpus.len())).expect("it is not empty").clone();
        let pairs: Vec<_> = (0..mutations).map(|_| (place(), place())).collect();
        let mut rng = Rng::new(2);
        let read =
            pairs.iter().filter(|(input, other)| try_out(&target, &mutate(&mut rng, input, other))).count();
        assert!(read > 0, "{}: no mutated input was accepted", target.name);
        println!("{}: {} inputs; {read} of {mutations} mutations were accepted", target.name, corpus.len());
    }
}

/// Returns whether the input was accepted. Prints a failing input as a corpus line.
fn try_out(target: &Target, input: &[u8]) -> bool {
    let (result, bytes) = sys::most_allocated(|| catch_unwind(AssertUnwindSafe(|| (target.read)(input))));
    let (least, each) = BYTES_MAX;
    match result {
        Ok(read) if bytes <= least + each * input.len() => read,
        Ok(_) => panic!("{} allocated {bytes} bytes for: {}", target.name, corpus::line(input)),
        Err(_) => panic!("{} panicked on: {}", target.name, corpus::line(input)),
    }
}
