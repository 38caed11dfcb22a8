//! What a liar can make of anything that it sends: a change of any one field, or of its bytes.

use crate::rng::Rng;
use serde::{Serialize, de::DeserializeOwned};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use stead_proto::codec;
use stead_proto::id::{Name, NodeId};
use stead_proto::limits::COMMAND_FRAME_BYTES_MAX;
use stead_proto::plan::Epoch;

/// Tries, because most changes do not fit their type.
const ATTEMPTS: usize = 8;

#[derive(Debug)]
pub(super) struct Liar {
    pub(super) node: NodeId,
    /// `None` while it only withholds its entries.
    pub(super) seed: Option<u64>,
    /// The link to its last falsified report.
    pub(super) previous: Option<[u8; 32]>,
    /// Whether it has ever had a majority's lease.
    pub(super) has_held: bool,
    /// Until then: who has agreed to which of its requests.
    pub(super) agreed: BTreeMap<(Name, Epoch), BTreeSet<NodeId>>,
}

impl Liar {
    pub(super) const fn new(node: NodeId, has_held: bool) -> Self {
        Self { node, seed: None, previous: None, has_held, agreed: BTreeMap::new() }
    }
}

/// The same `seed` tells the same lie about similar values. `None` if no change fits.
pub(super) fn falsified<T: Serialize + DeserializeOwned>(value: &T, seed: u64) -> Option<T> {
    let mut rng = Rng::new(seed);
    (0..ATTEMPTS).find_map(|_| {
        let rng = &mut Rng::new(rng.bits());
        // Only a change of the bytes can fill a field that is left out.
        if rng.chance(200_000) {
            let mut bytes = codec::encode(value, COMMAND_FRAME_BYTES_MAX).ok()?;
            let at = rng.place(bytes.len());
            *bytes.get_mut(at)? = rng.pick(&[0, 1, 2, 3, 127, 250]);
            return codec::decode(&bytes, COMMAND_FRAME_BYTES_MAX).ok();
        }
        let mut tree = serde_json::to_value(value).ok()?;
        change(&mut tree, rng)?;
        serde_json::from_value(tree).ok()
    })
}

/// Each field of a level is as likely as the others, however much is in it.
fn change(value: &mut Value, rng: &mut Rng) -> Option<()> {
    match value {
        Value::Null => *value = rng.between(1, 5).into(),
        Value::Bool(flag) => *flag = !*flag,
        Value::Number(number) => {
            let was = number.as_u64()?;
            let near = [
                was.saturating_add(1),
                was.saturating_sub(1),
                was.saturating_add(100),
                was.saturating_add(100_000),
            ];
            let far = [0, rng.between(1, 5), u32::MAX.into(), u64::MAX];
            let choices = if rng.chance(500_000) { near } else { far };
            *value = rng.pick(&choices).into();
        }
        Value::String(text) => {
            *text = rng.pick(&["", "www", "Healthy", "Ready", "Primary", "Throttled"]).into()
        }
        Value::Array(items) if items.is_empty() => items.push(rng.between(1, 5).into()),
        Value::Array(items) => {
            let at = rng.place(items.len());
            match rng.below(6) {
                0 => drop(items.remove(at)),
                1 => items.push(items.get(at)?.clone()),
                _ => change(items.get_mut(at)?, rng)?,
            }
        }
        Value::Object(fields) => {
            let at = rng.place(fields.len().max(1));
            change(fields.values_mut().nth(at)?, rng)?;
        }
    }
    Some(())
}
