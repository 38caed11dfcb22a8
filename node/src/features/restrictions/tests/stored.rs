//! A store that this release has written must open in every later one: the same types are in offsite backups.

use crate::features::restrictions::store::Store;

#[test]
fn a_stored_file_loses_nothing_when_it_is_read() {
    let written: serde_json::Value = serde_json::from_str(include_str!("store.json")).unwrap();
    let store: Store = serde_json::from_value(written.clone()).unwrap();
    assert_eq!(serde_json::to_value(store).unwrap(), written);
}
