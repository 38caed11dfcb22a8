//! The thread that reads the sensors and applies what the flood monitor decides.

pub(super) mod bans;
pub(super) mod control;
pub(super) mod dead_man_timer;
pub(super) mod monitor;
pub(super) mod sensor_reader;
pub(super) mod syn_proxy;
