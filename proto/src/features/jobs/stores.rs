//! Which jobs are *stores*: those to which the others write. They start first and stop last. Otherwise a worker finishes its task and
//! cannot say so, and the next holder does it again.
//!
//! A store is a job that needs no other job, and that either another job declares as a dependency, or has the name of a store. Few
//! units declare one: Debian's supervisor knows nothing of the Redis that its workers use.
//!
//! **Invariant.** This only decides an order, and each wait has a bound. So a wrong guess costs time, and nothing else.

/// Beginnings of words in the names of units and images.
const NAMES: &str = "arangodb beanstalkd cassandra clickhouse cockroach couch dragonfly elasticsearch etcd exim garage gearman influx \
    kafka keydb kvrocks mariadb meilisearch memcached minio mongo mosquitto mysql nats neo4j opensearch postfix postgis postgres \
    qdrant rabbitmq redis redpanda seaweedfs solr typesense valkey";

/// `name` is that of a unit, or of an image.
#[must_use]
pub fn has_name_of_store(name: &str) -> bool {
    let last = name.split('@').next().and_then(|name| name.rsplit('/').next()).unwrap_or_default();
    let without_tag = last.split(':').next().unwrap_or_default();
    let mut words = without_tag.split(['-', '_', '.']);
    words.any(|word| NAMES.split_whitespace().any(|store| word.starts_with(store)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_store_is_known_by_its_unit_or_image_and_not_by_a_tag_or_registry() {
        for name in
            ["redis-server@queue.service", "docker.io/bitnami/rabbitmq:4", "localhost:5000/shop-valkey"]
        {
            assert!(has_name_of_store(name), "{name}");
        }
        for name in ["supervisor.service", "umami:postgresql-latest", "redis.example.org/shop"] {
            assert!(!has_name_of_store(name), "{name}");
        }
    }
}
