//! Finds the stores among the jobs. See [`stead_proto::features::jobs::stores`].

use std::sync::Arc;

use stead_proto::features::jobs::stores::has_name_of_store;

use crate::host::containers::Inspected;
use crate::host::units::Unit;

/// A job as systemd or Docker describes it.
pub(super) enum Described {
    /// Timers and sockets have no place in the order.
    Service(Unit),
    Container(Arc<Inspected>),
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Order {
    /// Where a dependency is declared, systemd and the guard follow it anyhow.
    pub(super) started_first: Vec<String>,
    pub(super) stopped_last: Vec<String>,
}

/// Each job comes with its name.
pub(super) fn of(jobs: &[(String, Described)]) -> Order {
    let mut order = Order::default();
    for job @ (name, described) in jobs {
        if jobs.iter().any(|other| needs(job, other)) {
            continue;
        }
        let (is_named, needs_database) = match described {
            Described::Service(_) => (has_name_of_store(name), false),
            Described::Container(container) => {
                (has_name_of_store(container.image()), container.has_dependencies())
            }
        };
        // An application behind a proxy is needed too. It would only make each move longer.
        let is_needed = !needs_database && jobs.iter().any(|other| needs(other, job));
        if is_named {
            order.started_first.push(name.clone());
        }
        if is_named || is_needed {
            order.stopped_last.push(name.clone());
        }
    }
    order
}

fn needs((_, job): &(String, Described), (name, other): &(String, Described)) -> bool {
    match (job, other) {
        (Described::Service(unit), Described::Service(_)) => unit.predecessors().any(|before| before == name),
        (Described::Container(container), Described::Container(other)) => container.depends_on(other),
        (Described::Service(_), Described::Container(_))
        | (Described::Container(_), Described::Service(_)) => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn container(service: &str, image: &str, depends_on: &str) -> (String, Described) {
        let labels =
            json!({ "com.docker.compose.service": service, "com.docker.compose.depends_on": depends_on });
        let state = json!({ "Status": "", "Running": true, "StartedAt": "", "Pid": 1, "ExitCode": 0 });
        let config = json!({ "Labels": labels, "Image": image });
        let inspected = json!({ "Id": "", "State": state, "Config": config, "HostnamePath": "" });
        (service.into(), Described::Container(Arc::new(serde_json::from_value(inspected).unwrap())))
    }

    #[test]
    fn a_store_is_known_by_its_name_or_by_those_who_need_it() {
        let order = of(&[
            container("proxy", "nginx", "app:service_started:false"),
            container("app", "shop", "db:service_started:false"),
            container("worker", "shop", "queue:service_started:false"),
            container("queue", "own-queue", ""),
            container("cache", "valkey/valkey:9", ""),
            // If it started first, each would wait for the other.
            container("tool", "redis-commander", "app:service_started:false"),
        ]);
        assert_eq!(order.started_first, ["cache"]);
        assert_eq!(order.stopped_last, ["queue", "cache"]);
    }

    #[test]
    fn redis_is_a_store_although_no_unit_names_it() {
        let service = |name: &str, after: &str| (name.to_owned(), Described::Service(Unit::from_text(after)));
        let order = of(&[
            service("supervisor.service", "After=network.target"),
            service("redis-server.service", "After=network.target"),
            service("mailer.service", "After=network.target spool.service"),
            service("spool.service", ""),
        ]);
        assert_eq!(order.started_first, ["redis-server.service"]);
        assert_eq!(order.stopped_last, ["redis-server.service", "spool.service"]);
    }
}
