//! The API server's objects, and the log of their changes.

use std::{
    collections::BTreeMap,
    ops::Bound,
    sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError},
};

use serde_json::{Value, json};

use super::{WatchFault, request::Request};

#[derive(Debug, Default)]
pub(super) struct Store {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct State {
    /// By kind, name and namespace.
    objects: BTreeMap<[String; 3], Arc<Value>>,
    /// The revision is the length of the log.
    log: Vec<Change>,
    is_closed: bool,
    is_read_only: bool,
    /// The last fault of the watches, and the first revision after it.
    fault: Option<(WatchFault, usize)>,
    /// The HTTP status with which all requests for a kind fail.
    failures: BTreeMap<String, u16>,
    /// The number of requests without a field selector for each kind.
    requests: BTreeMap<String, usize>,
}

#[derive(Clone, Debug)]
pub(super) struct Change {
    pub(super) previous: Option<Arc<Value>>,
    pub(super) object: Arc<Value>,
    pub(super) is_deletion: bool,
}

impl Store {
    pub(super) fn apply(&self, object: Value) -> Value {
        self.record(&mut self.lock(), object, false)
    }

    pub(super) fn delete(&self, object: &Value) {
        self.record(&mut self.lock(), object.clone(), true);
    }

    pub(super) fn patch(&self, kind: &str, name: &str, patch: &Value) -> Option<Value> {
        let mut state = self.lock();
        let first = [kind, name, ""].map(str::to_owned);
        let (_, object) =
            state.objects.range(first..).next().filter(|(key, _)| key[0] == kind && key[1] == name)?;
        let mut object = Value::clone(object);
        merge(&mut object, patch);
        Some(self.record(&mut state, object, false))
    }

    /// Up to `limit` matching objects of a kind that sort after a name and namespace, and the current revision.
    pub(super) fn list(
        &self,
        [kind, name, namespace]: [&str; 3],
        limit: usize,
        matches: impl Fn(&Value) -> bool,
    ) -> (Vec<Value>, usize) {
        let (state, after) = (self.lock(), Bound::Excluded([kind, name, namespace].map(str::to_owned)));
        let objects = state.objects.range((after, Bound::Unbounded)).take_while(|(key, _)| key[0] == kind);
        let objects = objects.map(|(_, object)| &**object).filter(|object| matches(object));
        (objects.take(limit).cloned().collect(), state.log.len())
    }

    /// Waits for changes after this revision. Returns `None` once the store is closed, or the watched kind fails.
    pub(super) fn changes_after(&self, kind: &str, revision: usize) -> Option<Vec<Change>> {
        let is_open = |state: &State| !state.is_closed && !state.failures.contains_key(kind);
        let state =
            self.changed.wait_while(self.lock(), |state| is_open(state) && state.log.len() <= revision);
        state.ok().filter(|state| is_open(state)).map(|state| state.log[revision..].to_vec())
    }

    pub(super) fn fail(&self, kind: &str, code: Option<u16>) {
        match code {
            Some(code) => self.lock().failures.insert(kind.to_owned(), code),
            None => self.lock().failures.remove(kind),
        };
        self.changed.notify_all();
    }

    pub(super) fn set_read_only(&self, is_read_only: bool) {
        self.lock().is_read_only = is_read_only;
    }

    pub(super) fn disturb(&self, fault: WatchFault) {
        let mut state = self.lock();
        self.record(&mut state, json!({ "kind": "Fault" }), true);
        state.fault = Some((fault, state.log.len()));
    }

    pub(super) fn fault(&self) -> Option<(WatchFault, usize)> {
        self.lock().fault
    }

    /// Counts a request, and returns the status with which it fails.
    pub(super) fn admit(&self, request: &Request, kind: &str) -> Result<(), u16> {
        let mut state = self.lock();
        *state.requests.entry(kind.to_owned()).or_default() += usize::from(!request.has_field_selector);
        let refusal = (state.is_read_only && request.method != "GET").then_some(503);
        state.failures.get(kind).copied().or(refusal).map_or(Ok(()), Err)
    }

    pub(super) fn requests(&self, kind: &str) -> usize {
        self.lock().requests.get(kind).copied().unwrap_or_default()
    }

    pub(super) fn close(&self) {
        self.lock().is_closed = true;
        self.changed.notify_all();
    }

    fn record(&self, state: &mut State, mut object: Value, is_deletion: bool) -> Value {
        let key = [&object["kind"], &object["metadata"]["name"], &object["metadata"]["namespace"]]
            .map(|text| text.as_str().unwrap_or_default().to_owned());
        object["metadata"]["resourceVersion"] = (state.log.len() + 1).to_string().into();
        let shared = Arc::new(object.clone());
        let previous = if is_deletion {
            state.objects.remove(&key)
        } else {
            state.objects.insert(key, Arc::clone(&shared))
        };
        state.log.push(Change { previous, object: shared, is_deletion });
        self.changed.notify_all();
        object
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Applies a strategic merge patch. Conditions are merged by their type; other lists are replaced.
fn merge(target: &mut Value, patch: &Value) {
    let Some(fields) = patch.as_object() else { return target.clone_from(patch) };
    for (name, value) in fields {
        match value {
            Value::Null => drop(target.as_object_mut().and_then(|target| target.remove(name))),
            Value::Array(patches) if name == "conditions" => {
                let mut conditions = target[name].as_array().cloned().unwrap_or_default();
                conditions.retain(|old| patches.iter().all(|new| new["type"] != old["type"]));
                conditions.extend(patches.iter().filter(|new| new["$patch"] != "delete").cloned());
                target[name] = conditions.into();
            }
            Value::Bool(_) | Value::Number(_) | Value::String(_) | Value::Array(_) | Value::Object(_) => {
                merge(&mut target[name], value);
            }
        }
    }
}
