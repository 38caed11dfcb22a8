//! The fate of the data of Redis and Valkey. They run only on the holder, and what they save follows it.

use super::compose::Service;
use super::plan::{Fate, Plan};
use super::sharing;
use super::survey::Survey;
use serde_json::Value;
use stead_proto::features::jobs::spec::JobTarget;
use stead_proto::site::values::is_plain_path;

/// With these, it saves other files, or belongs to other servers.
const FOREIGN_OPTIONS: [&str; 6] =
    ["--appenddirname", "--appendfilename", "--dbfilename", "--cluster-enabled", "--replicaof", "--slaveof"];

/// What the command of a container tells about its data.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Saving {
    /// It loses its data at each restart already.
    Nothing,
    /// The path in the container.
    In(String),
    Foreign(&'static str),
}

impl Saving {
    pub(super) fn of(service: &Service) -> Self {
        let arguments = match &service.command {
            Value::Array(all) => Vec::from_iter(all.iter().filter_map(Value::as_str)),
            other @ (Value::Null
            | Value::Bool(_)
            | Value::Number(_)
            | Value::String(_)
            | Value::Object(_)) => Vec::from_iter(other.as_str()),
        };
        // One argument may be a line for a shell, and another the empty text.
        let words = arguments
            .into_iter()
            .flat_map(|text| text.split_whitespace().chain(text.is_empty().then_some("")));
        let words = Vec::from_iter(words.map(|word| word.trim_matches(['"', '\''])));
        let value = |option: &str| words.iter().skip_while(|word| **word != option).nth(1).copied();
        if let Some(option) = FOREIGN_OPTIONS.into_iter().find(|option| words.contains(option)) {
            return Self::Foreign(option);
        }
        if value("--save") == Some("")
            && value("--appendonly").map_or(!has_file(&words), |value| value == "no")
        {
            return Self::Nothing;
        }
        let is_bitnami = service.image.as_ref().is_some_and(|image| image.contains("bitnami"));
        let of_bitnami = service.volumes.iter().find(|mount| is_bitnami && mount.target.ends_with("/data"));
        let directory = value("--dir").or(of_bitnami.map(|mount| mount.target.as_str())).unwrap_or("/data");
        Self::In(directory.trim_end_matches('/').into())
    }
}

/// The fate of a Redis that `job` runs, and that saves to `path` on the server.
pub(super) fn fate(plan: &mut Plan, survey: &Survey, name: &str, path: &str, job: JobTarget) -> Fate {
    let facts = survey.places.get(path);
    let is_of_root = facts.is_some_and(|facts| facts.owner == 0);
    if !is_plain_path(path) {
        return uncovered(name, "stead cannot share its directory");
    }
    if let Some(why) = sharing::refusal(survey, path, path, facts.map(|facts| facts.owner)) {
        return uncovered(name, why);
    }
    if facts.is_some_and(|facts| facts.has_other_owners && !is_of_root) {
        return uncovered(name, "its files do not belong to the owner of their directory");
    }
    let fate = match plan.mirrors {
        _ if facts.is_none_or(|facts| facts.files > 0) => Fate::Redis { is_of_root, job },
        // That needs no file to begin with.
        Some(owners) => Fate::Mirror { is_of_root, owners },
        None => return uncovered(name, "it has saved nothing yet. Run `redis-cli save`"),
    };
    plan.notes.push(format!(
        "If a server is lost, so are the last seconds of {name}. Unless its log is on, stead has it save whenever a key has changed."
    ));
    fate
}

pub(super) fn uncovered(name: &str, why: &str) -> Fate {
    Fate::Uncovered(format!("{why}. If the site can lose its data, add --cache {name}"))
}

/// A file of settings may turn the log on.
fn has_file(words: &[&str]) -> bool {
    words.iter().any(|word| word.ends_with(".conf"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_command_tells_where_it_saves() {
        for (command, saving) in [
            (Value::Null, Saving::In("/data".into())),
            (json!(["redis-server", "--save", "", "--appendonly", "yes"]), Saving::In("/data".into())),
            (json!(["redis-server", "/etc/redis.conf", "--save", ""]), Saving::In("/data".into())),
            (json!(["sh", "-c", "redis-server --dir '/queue/' --save 60 1"]), Saving::In("/queue".into())),
            (json!(["redis-server", "--save", ""]), Saving::Nothing),
            (json!(["sh", "-c", "valkey-server --save \"\" --appendonly no"]), Saving::Nothing),
            (json!(["redis-server", "--replicaof", "other", "6379"]), Saving::Foreign("--replicaof")),
        ] {
            assert_eq!(
                Saving::of(&Service { command: command.clone(), ..Service::default() }),
                saving,
                "{command}"
            );
        }
    }
}
