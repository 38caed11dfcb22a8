//! The lab tests with real databases, directories and backups. They keep both cores and the disk busy, so they
//! must not run beside those of `lab`, which count every failed request.
//!
//! Needs root: `cargo test -p stead-lab --test lab_data`.

mod backups;
mod databases;
mod files;
mod mariadb;
mod replaced_databases;
mod slow_starts;
