//! The lists that a node saves among its records, and does not publish. An entry's key is a prefix and a number.

use std::collections::BTreeMap;

use serde::{Serialize, de::DeserializeOwned};

use super::{Changed, Texts};

pub(super) fn read<T: DeserializeOwned>(prefix: &str, saved: &Texts) -> BTreeMap<u64, T> {
    let entry = |(key, text): (&String, &String)| {
        Some((key.strip_prefix(prefix)?.parse().ok()?, serde_json::from_str(text).ok()?))
    };
    saved.iter().filter_map(entry).collect()
}

/// Makes `saved` equal to `now`, and returns the entries that have differed.
pub(super) fn update<T: Clone + PartialEq + Serialize>(
    prefix: &str,
    saved: &mut BTreeMap<u64, T>,
    now: &BTreeMap<u64, T>,
) -> Changed {
    if saved == now {
        return Changed::new();
    }
    let text = |number| serde_json::to_string(now.get(number)?).ok();
    let differing = saved.keys().chain(now.keys()).filter(|number| saved.get(number) != now.get(number));
    let changed = differing.map(|number| (format!("{prefix}{number}"), text(number))).collect();
    saved.clone_from(now);
    changed
}
