//! Tests how a dynamic address avoids the addresses that a project has fixed.

use std::sync::Arc;

use super::*;
use crate::ipam::MAX_AVOIDED;

/// Leases an address from a pool whose first free address is 10.1.0.2.
async fn lease(pool: &str, is_fixed: impl Fn(&Fake, usize) -> bool) -> DriverResult<String> {
    let dir = tempfile::tempdir().expect("a directory");
    let (fake, driver): (Arc<_>, _) = driver(dir.path(), Scope::Cluster);
    let blue = network::with_options("blue", &Options::default(), vec![pool.to_owned()], Vec::new());
    fake.state().networks.push(fake::info(&blue));
    let is_fixed = |_| {
        let leased = fake.state().leased;
        is_fixed(&fake, leased)
    };
    Ok(driver.lease_avoiding("blue", pool.parse().expect("a pool"), None, is_fixed).await?.to_string())
}

#[tokio::test]
async fn a_request_skips_a_limited_number_of_fixed_addresses() {
    for (fixed, skipped) in [(0, 0), (MAX_AVOIDED, MAX_AVOIDED), (MAX_AVOIDED + 1, MAX_AVOIDED)] {
        let leased = lease("10.1.0.0/24", |_, number| number <= fixed).await;
        assert_eq!(leased.expect("an address"), format!("10.1.0.{}", 2 + skipped));
    }
}

#[tokio::test]
async fn only_a_full_pool_yields_a_fixed_address() {
    assert_eq!(lease("10.1.0.0/29", |_, _| true).await.expect("an address"), "10.1.0.2");
    let stop_agent = |fake: &Fake, _| {
        fake.state().is_unavailable = true;
        true
    };
    let leased = lease("10.1.0.0/29", stop_agent).await;
    assert!(matches!(leased, Err(DriverError::Unavailable(_))), "{leased:?}");
}
