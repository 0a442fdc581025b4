//! Label and field selectors, without the set-based operators.

use serde_json::Value;

/// Requirements that an object must all meet.
pub(super) struct Selector(Vec<Requirement>);

struct Requirement {
    /// The JSON pointer to the label or field.
    pointer: String,
    /// `None` if any value matches.
    value: Option<String>,
    is_negated: bool,
}

impl Selector {
    pub(super) fn new(labels: &str, fields: &str) -> Self {
        let labels = parse(labels, |key| format!("/metadata/labels/{}", key.replace('/', "~1")));
        Self(labels.chain(parse(fields, |key| format!("/{}", key.replace('.', "/")))).collect())
    }

    pub(super) fn matches(&self, object: &Value) -> bool {
        self.0.iter().all(|Requirement { pointer, value, is_negated }| {
            let found = object.pointer(pointer);
            found.is_some_and(|found| value.as_ref().is_none_or(|value| found == value)) != *is_negated
        })
    }
}

fn parse(terms: &str, pointer: fn(&str) -> String) -> impl Iterator<Item = Requirement> {
    terms.split(',').filter(|term| !term.is_empty()).map(move |term| {
        let (key, value) = term.split_once('=').map_or((term, None), |(key, value)| (key, Some(value)));
        Requirement {
            pointer: pointer(key.trim_matches('!')),
            value: value.map(|value| value.trim_start_matches('=').to_owned()),
            is_negated: key.contains('!'),
        }
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn labels_and_fields_are_matched() {
        let object = json!({ "metadata": { "name": "web", "labels": { "a.io/b": "c" } } });
        let matches = |labels, fields| Selector::new(labels, fields).matches(&object);
        assert!(matches("a.io/b,a.io/b=c,!d,d!=e", "metadata.name==web,spec.clusterIP!=None"));
        assert!(!matches("!a.io/b", "") && !matches("a.io/b!=c", "") && !matches("", "metadata.name=db"));
    }
}
