//! The programs that each tier's tests start: built or downloaded, and named in environment variables.

use std::{
    path::PathBuf,
    sync::{Mutex, PoisonError},
};

use anyhow::Result;
use overlay_lab::Release;

use super::{
    Options, booted, conformance, earlier, host_software, kubernetes, release, runtimes, tier::Tier,
};
use crate::{build, conda, docker, project};

/// The variable with the packages that labs mount over `/usr`.
pub(super) const HOST_SOFTWARE: &str = "OVERLAY_HOST_SOFTWARE_DIR";

/// Paths, each with the environment variable that holds it.
pub(super) type Programs = Vec<(&'static str, PathBuf)>;

/// Builds or downloads the programs of a tier, other than the debug binary.
pub(super) fn prepare(tier: Tier, options: &Options) -> Result<Programs> {
    let mut programs = vec![("OVERLAY_BIN", project::overlay(false))];
    #[expect(clippy::wildcard_enum_match_arm, reason = "most tiers start no other program")]
    match tier {
        Tier::Kubernetes => {
            let earlier = optional("OVERLAY_RELEASES_DIR", || earlier::binary(Release::LATEST))?;
            return Ok(kubernetes::programs(options.full)?.into_iter().chain(earlier).collect());
        }
        Tier::Release => return release::programs(options.full),
        Tier::Booted => return booted::programs(),
        Tier::Conformance => return conformance::programs(),
        Tier::Faults if !options.selection().is_part_of_ci() => {
            programs.push(("OVERLAY_BIN_NEXT", build::next()?));
        }
        Tier::Hosts => programs.push((HOST_SOFTWARE, host_software::unpack()?)),
        Tier::Cni => programs.push(("OVERLAY_RUNTIMES_DIR", runtimes::unpack()?)),
        Tier::Docker => {
            programs.push(("OVERLAY_PLUGIN_DIR", docker::plugin(false)?));
            programs.push(("OVERLAY_ENGINE_DIR", docker::engine()?));
            programs.push(("OVERLAY_RUNTIMES_DIR", runtimes::unpack()?));
            programs.push((HOST_SOFTWARE, host_software::unpack()?));
            if !options.selection().is_part_of_ci() {
                let traefik = || Ok(conda::install("traefik", &["traefik>=3.6"])?.join("traefik"));
                programs.extend(optional("OVERLAY_TRAEFIK", traefik)?);
            }
        }
        Tier::KubeProxy => {
            programs.extend(optional("OVERLAY_KUBERNETES_DIR", kubernetes::current)?);
            programs.extend(optional("OVERLAY_ANALYZER_PYTHON", kubernetes::analyzer)?);
        }
        Tier::Compat => {
            programs.extend(optional("OVERLAY_KUBERNETES_DIR", kubernetes::current)?);
            programs.extend(optional("OVERLAY_RELEASES_DIR", || earlier::binary(Release::LATEST))?);
        }
        _ => {}
    }
    for release in options.selection().older_releases(tier) {
        programs.extend(optional("OVERLAY_RELEASES_DIR", || earlier::binary(release))?);
    }
    Ok(programs)
}

/// A program that needs more than Debian and this checkout. Outside CI, its tests skip themselves without it.
fn optional(
    variable: &'static str,
    get: impl FnOnce() -> Result<PathBuf>,
) -> Result<Option<(&'static str, PathBuf)>> {
    // Concurrent tiers share these programs.
    static INSTALLING: Mutex<()> = Mutex::new(());
    let _lock = INSTALLING.lock().unwrap_or_else(PoisonError::into_inner);
    match get() {
        Ok(path) => Ok(Some((variable, path))),
        Err(error) if project::is_ci() => Err(error),
        Err(error) => {
            println!("{error:#}");
            Ok(None)
        }
    }
}
