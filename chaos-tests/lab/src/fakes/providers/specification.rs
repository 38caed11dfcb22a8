//! Validates requests and responses against an OpenAPI 3.0 specification.

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};

use super::{Call, Reply, Specified};

/// One file of `chaos-tests/api`.
pub(super) struct OpenApi {
    paths: Map<String, Value>,
    /// Schemas for responses.
    components: Value,
    /// Schemas for requests, where read-only fields are optional.
    writable: Value,
}

impl OpenApi {
    pub(super) fn read(text: &str) -> Self {
        let mut file: Value = serde_json::from_str(text).expect("the file is JSON");
        let components = with_nulls(file["components"].take());
        let mut read_only = BTreeSet::new();
        collect_read_only(&components, &mut read_only);
        let writable = without_required(components.clone(), &read_only);
        let Value::Object(paths) = file["paths"].take() else { unreachable!("a specification has paths") };
        Self { paths, components, writable }
    }

    /// Resolves a `$ref`, if the value is one.
    fn meant<'a>(&'a self, value: &'a Value) -> &'a Value {
        let path = value.get("$ref").and_then(Value::as_str).unwrap_or_default();
        self.components
            .pointer(path.trim_start_matches("#/components"))
            .filter(|_| !path.is_empty())
            .unwrap_or(value)
    }

    /// A value of one of the named schemas, with every field that it must have.
    pub(super) fn sample(&self, schema: &str) -> Value {
        self.value_of(&self.components["schemas"][schema])
    }

    fn value_of(&self, schema: &Value) -> Value {
        if schema.get("$ref").is_some() {
            return self.value_of(self.meant(schema));
        }
        let parts = schema.get("allOf").and_then(Value::as_array).into_iter().flatten();
        let mut whole = Map::new();
        for part in parts {
            match self.value_of(part) {
                Value::Object(fields) => whole.extend(fields),
                other => return other,
            }
        }
        if let Some(fields) = schema.get("properties").and_then(Value::as_object) {
            whole.extend(fields.iter().map(|(name, field)| (name.clone(), self.value_of(field))));
        }
        if !whole.is_empty() {
            return Value::Object(whole);
        }
        if let Some(one) = schema.get("oneOf").or_else(|| schema.get("anyOf")).and_then(|all| all.get(0)) {
            return self.value_of(one);
        }
        let kinds = schema.get("type").cloned().unwrap_or_default();
        let kind = kinds.as_str().or_else(|| kinds.get(0)?.as_str()).unwrap_or_default().to_owned();
        let example = schema.get("example").or_else(|| schema.get("enum")?.get(0));
        match (example, kind.as_str()) {
            (Some(example), "string" | "integer" | "number" | "boolean") => example.clone(),
            (_, "string") => json!("text"),
            (_, "integer" | "number") => json!(1),
            (_, "boolean") => json!(false),
            (_, "array") => json!([]),
            _ => json!({}),
        }
    }

    fn operation(&self, call: &Call) -> Option<&Value> {
        let parts = call.parts();
        let fits = |path: &&String| {
            let wanted: Vec<&str> = path.split('/').filter(|part| !part.is_empty()).collect();
            wanted.len() == parts.len()
                && wanted.iter().zip(&parts).all(|(wanted, part)| wanted.starts_with('{') || wanted == part)
        };
        // `/a/b` before `/a/{id}`.
        let path = self.paths.keys().filter(fits).min_by_key(|path| path.matches('{').count())?;
        self.paths.get(path)?.get(call.method.to_ascii_lowercase())
    }
}

impl Specified for OpenApi {
    fn compare(&self, call: &Call, reply: &Reply) -> Vec<String> {
        let place = format!("{} {}", call.method, call.path);
        let Some(operation) = self.operation(call) else { return vec![format!("{place} is not specified")] };
        let schema = |of: &Value| self.meant(of).pointer("/content/application~1json/schema").cloned();
        let mut wrong = Vec::new();
        match operation.get("requestBody").and_then(schema) {
            Some(schema) => wrong.extend(violates(&schema, &self.writable, &call.body)),
            None if call.body != Value::Null => wrong.push("unexpected request body".into()),
            None => {}
        }
        let known = operation.get("parameters").and_then(Value::as_array).into_iter().flatten();
        let known: Vec<&str> =
            known.filter_map(|parameter| self.meant(parameter).get("name")?.as_str()).collect();
        wrong.extend(
            call.query.keys().filter(|key| !known.contains(&key.as_str())).map(|key| format!("?{key}")),
        );
        let status = reply.status.to_string();
        let class = format!("{}XX", reply.status / 100);
        let answers = [status.as_str(), &class, "default"];
        match answers.iter().find_map(|status| operation.get("responses")?.get(status)) {
            Some(answer) => {
                wrong.extend(
                    schema(answer)
                        .into_iter()
                        .flat_map(|schema| violates(&schema, &self.components, &reply.body)),
                );
            }
            None => wrong.push("this status is not specified".into()),
        }
        wrong.into_iter().map(|what| format!("{place} -> {status}: {what}")).collect()
    }
}

fn violates(schema: &Value, components: &Value, value: &Value) -> Vec<String> {
    let mut schema = with_nulls(schema.clone());
    if let Value::Object(schema) = &mut schema {
        schema.insert("components".into(), components.clone());
    }
    match jsonschema::draft4::new(&schema) {
        Ok(validator) => {
            let wrong = validator.iter_errors(value);
            wrong.map(|error| format!("{}: {error}", error.instance_path())).collect()
        }
        Err(error) => vec![format!("invalid schema: {error}")],
    }
}

/// The names of fields that only answers have.
fn collect_read_only(value: &Value, names: &mut BTreeSet<String>) {
    if let Some(properties) = value.get("properties").and_then(Value::as_object) {
        let read_only = properties.iter().filter(|(_, field)| field.get("readOnly") == Some(&json!(true)));
        names.extend(read_only.map(|(name, _)| name.clone()));
    }
    match value {
        Value::Object(fields) => fields.values().for_each(|field| collect_read_only(field, names)),
        Value::Array(items) => items.iter().for_each(|item| collect_read_only(item, names)),
        _ => {}
    }
}

fn without_required(mut value: Value, names: &BTreeSet<String>) -> Value {
    match &mut value {
        Value::Object(fields) => {
            if let Some(Value::Array(required)) = fields.get_mut("required") {
                required
                    .retain(|name| !name.as_str().is_some_and(|name| names.contains(name) || name == "id"));
            }
            fields.values_mut().for_each(|field| *field = without_required(field.take(), names));
        }
        Value::Array(items) => items.iter_mut().for_each(|item| *item = without_required(item.take(), names)),
        _ => {}
    }
    value
}

/// Converts OpenAPI's `nullable` to JSON Schema's `null` type.
fn with_nulls(value: Value) -> Value {
    match value {
        Value::Object(fields) => {
            let is_nullable = fields.get("nullable") == Some(&json!(true));
            let mut fields: Map<String, Value> =
                fields.into_iter().map(|(key, value)| (key, with_nulls(value))).collect();
            if let Some(kind) = fields.get("type").filter(|kind| is_nullable && kind.is_string()).cloned() {
                fields.insert("type".into(), json!([kind, "null"]));
            }
            Value::Object(fields)
        }
        Value::Array(items) => items.into_iter().map(with_nulls).collect(),
        other => other,
    }
}
