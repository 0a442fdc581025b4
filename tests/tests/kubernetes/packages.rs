//! The manifests, the chart and the Debian package.

use anyhow::{Result, ensure};
use overlay_tests::kubernetes::{APPLY, Lab, path_from_env};

const TEMPLATE: &str = "helm template overlay deploy/helm/overlay -n kube-system";

/// Checks that a command fails and prints `reason`.
fn refused(lab: &Lab, line: &str, reason: &str) -> Result<()> {
    let output = lab.sh(&format!("! {{ {line}; }} 2>&1"))?;
    ensure!(output.contains(reason), "`{line}` printed: {output}");
    Ok(())
}

pub(crate) fn manifests(lab: &Lab) -> Result<()> {
    let output = lab.sh(&format!("{APPLY} --dry-run=server --validate=strict --warnings-as-errors"))?;
    ensure!(output.contains("daemonset.apps/overlay created (server dry run)"), "{output}");
    // Control: the server does validate, and rejects a privileged container.
    let edit = "sed 's/allowPrivilegeEscalation: false/privileged: true/' deploy/kubernetes/overlay.yaml";
    refused(lab, &format!("{edit} | kubectl apply --dry-run=server -f -"), "disallowed by cluster policy")
}

pub(crate) fn chart(lab: &Lab) -> Result<()> {
    lab.sh("helm lint --strict deploy/helm/overlay")?;
    // Kustomize normalises both for the comparison.
    lab.sh("mkdir /run/chart && echo 'resources: [all.yaml]' > /run/chart/kustomization.yaml")?;
    let compare = "> /run/chart/all.yaml && kubectl kustomize /run/chart > /run/chart/out \
                   && kubectl kustomize deploy/kubernetes | diff - /run/chart/out";
    lab.sh(&format!("{TEMPLATE} {compare}"))?;
    let values =
        "--set kubernetes.mtu=1400,cni.allowOther=true,maxUnavailable=10%,imagePullSecrets[0].name=key";
    refused(lab, &format!("{TEMPLATE} {values} {compare}"), "mtu = 1400\n")?;
    lab.sh("kubectl apply --dry-run=server -f /run/chart/all.yaml")?;
    refused(lab, &format!("{TEMPLATE} --set kubernetes.mut=1400"), "mut")
}

pub(crate) fn deb(lab: &Lab) -> Result<()> {
    let package = path_from_env("OVERLAY_DEB")?;
    let line = r#"unshare --mount bash tests/tests/kubernetes/files/deb.sh "$1""#;
    lab.outside.script(line, &[&package.to_string_lossy()]).map(drop)
}
