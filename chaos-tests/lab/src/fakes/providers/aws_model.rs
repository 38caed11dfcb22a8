//! Validates requests and responses against the service models from which AWS generates its SDKs.

use serde_json::{Map, Value};

use super::{Call, Reply, Specified};

/// One file of `chaos-tests/api`.
pub(super) struct AwsModel {
    operations: Map<String, Value>,
    shapes: Value,
}

#[derive(Debug, Default)]
struct Element {
    name: String,
    children: Vec<Element>,
}

impl AwsModel {
    pub(super) fn read(text: &str) -> Self {
        let mut model: Value = serde_json::from_str(text).expect("the file is JSON");
        let Value::Object(operations) = model["operations"].take() else {
            unreachable!("a model has operations")
        };
        Self { operations, shapes: model["shapes"].take() }
    }

    fn operation(&self, call: &Call) -> Option<&Value> {
        if let Some(action) = call.query.get("Action") {
            return self.operations.get(action);
        }
        let fits = |operation: &&Value| {
            let http = &operation["http"];
            let wanted: Vec<&str> =
                http["requestUri"].as_str().into_iter().flat_map(|uri| uri.split('/')).collect();
            let parts: Vec<&str> = call.path.split('/').collect();
            http["method"] == call.method.as_str()
                && wanted.len() == parts.len()
                && wanted.iter().zip(&parts).all(|(wanted, part)| wanted.starts_with('{') || wanted == part)
        };
        self.operations.values().find(fits)
    }

    /// Whether a shape has a parameter of EC2's queries, such as `Filter.1.Name`.
    fn has_parameter(&self, shape: &str, key: &str) -> bool {
        let (shape, (first, rest)) = (&self.shapes[shape], key.split_once('.').unwrap_or((key, "")));
        let is_named = |(name, member): &(&String, &Value)| {
            let (initial, tail) = member["locationName"].as_str().unwrap_or(name).split_at(1);
            first == initial.to_uppercase() + tail
        };
        let member = match shape["type"].as_str() {
            Some("list") => first.parse::<u8>().ok().map(|_| &shape["member"]),
            Some("structure") => {
                shape["members"].as_object().into_iter().flatten().find(is_named).map(|(_, member)| member)
            }
            _ => return key.is_empty(),
        };
        member
            .and_then(|member| member["shape"].as_str())
            .is_some_and(|inner| self.has_parameter(inner, rest))
    }

    /// Compares an element with a shape: nothing unknown, nothing missing.
    fn violates(&self, shape: &str, element: &Element) -> Vec<String> {
        let shape = &self.shapes[shape];
        let place = |what: &str| format!("{} in {}", what, element.name);
        let member_shape = |member: &Value| member["shape"].as_str().unwrap_or_default().to_owned();
        match shape["type"].as_str() {
            Some("list") => {
                let member = &shape["member"];
                let name = member["locationName"].as_str().unwrap_or("member");
                let strangers = element.children.iter().filter(|child| child.name != name);
                let mut wrong: Vec<String> = strangers.map(|child| place(&child.name)).collect();
                wrong.extend(
                    element.children.iter().flat_map(|child| self.violates(&member_shape(member), child)),
                );
                wrong
            }
            Some("structure") => {
                let members = shape["members"].as_object().cloned().unwrap_or_default();
                // Members in the path or query are not XML elements.
                let inside = |name: &str| {
                    let member = members.iter().find(|(key, member)| {
                        member.get("location").is_none()
                            && member["locationName"].as_str().unwrap_or(key) == name
                    });
                    member.map(|(_, member)| member)
                };
                let mut wrong = Vec::new();
                for child in &element.children {
                    match inside(&child.name) {
                        Some(member) => wrong.extend(self.violates(&member_shape(member), child)),
                        None => wrong.push(place(&child.name)),
                    }
                }
                let required = shape["required"].as_array().into_iter().flatten().filter_map(Value::as_str);
                let missing = required.filter(|name| {
                    inside(name).is_some() && element.children.iter().all(|child| child.name != *name)
                });
                wrong.extend(missing.map(|name| place(&format!("no {name}"))));
                wrong
            }
            _ => element.children.iter().map(|child| place(&child.name)).collect(),
        }
    }
}

impl Specified for AwsModel {
    fn compare(&self, call: &Call, reply: &Reply) -> Vec<String> {
        let place = format!("{} {}", call.method, call.path);
        let Some(operation) = self.operation(call) else { return vec![format!("{place} is not specified")] };
        let shape = |key: &str| operation[key]["shape"].as_str().unwrap_or_default().to_owned();
        let mut wrong = Vec::new();
        if let Value::String(body) = &call.body {
            wrong.extend(self.violates(&shape("input"), &parse(body)));
        }
        let members = self.shapes[shape("input")]["members"].as_object().cloned().unwrap_or_default();
        let is_known = |key: &str| {
            if call.query.contains_key("Action") {
                return matches!(key, "Action" | "Version") || self.has_parameter(&shape("input"), key);
            }
            members
                .values()
                .any(|member| member["location"] == "querystring" && member["locationName"] == key)
        };
        wrong.extend(call.query.keys().filter(|key| !is_known(key)).map(|key| format!("?{key}")));
        if reply.status < 300 {
            wrong.extend(self.violates(&shape("output"), &parse(&reply.text())));
        }
        wrong.into_iter().map(|what| format!("{place}: {what}")).collect()
    }
}

/// Parses the root element. Comments are not supported, as neither side writes any.
fn parse(text: &str) -> Element {
    let mut open = vec![Element::default()];
    let tags = text.split('<').skip(1).filter_map(|rest| rest.split_once('>')).map(|(tag, _)| tag);
    for tag in tags.filter(|tag| !tag.starts_with('?')) {
        if tag.starts_with('/') {
            let Some(done) = open.pop() else { break };
            open.last_mut().expect("the root is never popped").children.push(done);
        } else {
            let name = tag.split([' ', '/']).next().unwrap_or_default().to_owned();
            open.push(Element { name, children: Vec::new() });
            if tag.ends_with('/') {
                let done = open.pop().unwrap_or_default();
                open.last_mut().expect("the root is never popped").children.push(done);
            }
        }
    }
    open.pop().and_then(|mut all| all.children.pop()).unwrap_or_default()
}
