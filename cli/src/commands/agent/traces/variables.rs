//! The standard OpenTelemetry environment variables that have no equivalent in agent.toml.

use serde_json::{Value, json};
use std::env;

/// Extra request headers, usually an API key.
pub(super) fn headers() -> Vec<(String, String)> {
    pairs(&env::var("OTEL_EXPORTER_OTLP_HEADERS").unwrap_or_default())
}

/// The resource attributes: `own`, overridden by the environment.
pub(super) fn resource(own: &[(&str, &str)]) -> Value {
    let named = env::var("OTEL_SERVICE_NAME").ok().filter(|name| !name.is_empty());
    let named = named.map(|name| ("service.name".to_owned(), name));
    let given = pairs(&env::var("OTEL_RESOURCE_ATTRIBUTES").unwrap_or_default());
    let own = own.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
    merge(named.into_iter().chain(given).chain(own))
}

/// The first value of each key wins.
fn merge(attributes: impl Iterator<Item = (String, String)>) -> Value {
    let mut all: Vec<(String, String)> = Vec::new();
    for (key, value) in attributes {
        if all.iter().all(|(known, _)| *known != key) {
            all.push((key, value));
        }
    }
    let attribute = |(key, value)| json!({ "key": key, "value": { "stringValue": value } });
    json!({ "attributes": all.into_iter().map(attribute).collect::<Vec<_>>() })
}

/// `key=value,key=value`, where a value writes `%2C` for a comma (W3C Baggage).
fn pairs(text: &str) -> Vec<(String, String)> {
    let pair = |pair: &str| {
        let (key, value) = pair.split_once('=')?;
        Some((key.trim().to_owned(), decode(value.trim())))
    };
    text.split(',').filter_map(pair).collect()
}

fn decode(text: &str) -> String {
    let mut parts = text.split('%');
    let mut bytes = parts.next().unwrap_or_default().as_bytes().to_vec();
    for part in parts {
        let code = part.get(..2).and_then(|digits| u8::from_str_radix(digits, 16).ok());
        match code {
            Some(byte) => {
                bytes.push(byte);
                bytes.extend(part.bytes().skip(2));
            }
            None => {
                bytes.push(b'%');
                bytes.extend(part.bytes());
            }
        }
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pairs_are_read_as_the_specification_writes_them() {
        let own = |key: &str, value: &str| (key.to_owned(), value.to_owned());
        assert_eq!(
            pairs("x-honeycomb-team=abc==, Authorization = Basic%20a%2Cb,odd,p=5%"),
            [own("x-honeycomb-team", "abc=="), own("Authorization", "Basic a,b"), own("p", "5%")]
        );
        assert!(pairs("").is_empty());
    }

    #[test]
    fn the_first_value_of_an_attribute_wins() {
        let all = [("service.name", "shop"), ("service.name", "stead"), ("host.name", "a")];
        let merged = merge(all.into_iter().map(|(key, value)| (key.into(), value.into())));
        assert_eq!(merged["attributes"].as_array().unwrap().len(), 2);
        assert_eq!(merged["attributes"][0]["value"]["stringValue"], "shop");
    }
}
