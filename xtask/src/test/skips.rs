//! The skips that CI accepts. Any other skip fails it, so that a missing tool cannot turn tests off unnoticed.

use super::Count;

/// The tests that need an optional kernel feature: the start of the name, and the feature, which the reason must name.
const KERNEL_FEATURES: [(&str, &str); 1] = [("differential::bonds_and_vlans_work_too", "bonding")];

/// Turns the skips that are not listed into failures.
pub(super) fn fail_unlisted(count: &mut Count) {
    let is_listed = |(name, reason): &(String, String)| {
        KERNEL_FEATURES.iter().any(|(test, feature)| name.starts_with(test) && reason.contains(feature))
    };
    let unlisted: Vec<_> = count.reasons.extract_if(.., |skip| !is_listed(skip)).collect();
    for (name, reason) in unlisted {
        count.skipped = count.skipped.saturating_sub(1);
        count.fail(&name, &format!("CI accepts only the skips in {}: {reason}", file!()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn totals(name: &str, reason: &str) -> String {
        let mut count = Count::default();
        count.skip(name, reason);
        fail_unlisted(&mut count);
        count.line()
    }

    #[test]
    fn only_a_listed_test_may_skip_and_only_for_its_feature() {
        let (test, feature) = KERNEL_FEATURES[0];
        assert_eq!(totals(test, &format!("this kernel lacks {feature}")), "0 passed, 0 failed, 1 skipped");
        assert_eq!(totals(test, "a tool is not installed"), "0 passed, 1 failed, 0 skipped");
        assert_eq!(totals("other", &format!("this kernel lacks {feature}")), "0 passed, 1 failed, 0 skipped");
    }
}
