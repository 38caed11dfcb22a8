//! The texts of an endpoint's error page.

use super::values::check_texts;
use crate::codec::versions::is_default;
use crate::limits::LANGUAGES_MAX;
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use serde::{Deserialize, Serialize};

/// The content of the holding page.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HoldingText {
    pub title: String,
    pub message: String,
    /// The value of the `Retry-After` header.
    pub retry_after_s: u32,
    /// The language of `title` and `message`, if it is not English.
    #[serde(default, skip_serializing_if = "is_default")]
    pub language: Option<String>,
    /// By lower-case language tag (RFC 5646).
    #[serde(default, skip_serializing_if = "is_default")]
    pub translations: BTreeMap<String, Translation>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Translation {
    pub title: String,
    pub message: String,
}

impl Default for HoldingText {
    fn default() -> Self {
        Self {
            title: "Back in a moment".into(),
            message: "This site is being repaired. Nothing is lost; please try again in a few minutes."
                .into(),
            retry_after_s: 120,
            language: None,
            translations: BTreeMap::new(),
        }
    }
}

impl HoldingText {
    pub(crate) fn check(&self, report_error: &mut impl FnMut(&str, String)) {
        check_texts("holding", [&self.title, &self.message], report_error);
        if self.translations.len() > LANGUAGES_MAX {
            report_error("holding.in", format!("write at most {LANGUAGES_MAX} languages"));
        }
        let example = "write a language code, such as de or pt-br";
        if !self.language.as_deref().is_none_or(is_language) {
            report_error("holding.language", example.into());
        }
        for (language, text) in self.translations.iter().take(LANGUAGES_MAX) {
            let key = format!("holding.in.{language}");
            check_texts(&key, [&text.title, &text.message], report_error);
            if !is_language(language) {
                report_error(&key, example.into());
            }
        }
    }
}

fn is_language(tag: &str) -> bool {
    let is_part = |part: &str| {
        (1..=8).contains(&part.len())
            && part.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit())
    };
    tag.len() <= 35 && tag.split('-').all(is_part)
}
