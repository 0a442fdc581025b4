//! Routes between unencrypted networks.

#[test]
fn no_payload_of_a_deleted_route_leaves_the_host() -> anyhow::Result<()> {
    overlay_tests::deleted_route::check(false)
}
