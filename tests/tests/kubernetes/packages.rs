//! The manifests, the chart and the Debian package.

use anyhow::{Result, ensure};
use overlay_lab::until;
use overlay_tests::kubernetes::{APPLY, Lab, Options, SLOW, path_from_env};
use serde_json::{Value, json};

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

/// An agent's token patches its own annotations and condition on its own Node, and nothing else.
pub(crate) fn admission() -> Result<()> {
    let lab = Lab::up("admission", Options::nodes(1)?)?;
    lab.sh("helm install overlay deploy/helm/overlay -n kube-system")?;
    for node in ["own", "other"] {
        lab.create("/api/v1/nodes", &json!({ "metadata": { "name": node } }))?;
    }
    lab.sh(r#"kubectl -n kube-system run agent --image=x --overrides='{"spec":{"nodeName":"own","serviceAccountName":"overlay"}}'"#)?;
    let token = lab.sh(
        "kubectl -n kube-system create token overlay --bound-object-kind=Pod --bound-object-name=agent",
    )?;
    let patch = |node, body: &Value| {
        format!("kubectl --token={} patch node {node} --subresource=status -p '{body}'", token.trim())
    };
    let metadata = |field: &str, value: Value| json!({ "metadata": { field: value } });
    let condition = |fields: Value| json!({ "status": { "conditions": [fields] } });
    let announcement = metadata("annotations", json!({ "overlay/vtep": "192.0.2.1" }));
    lab.sh("kubectl label node own rack=1; kubectl annotate node own owner=a")?;
    lab.patch("/api/v1/nodes/own/status", &condition(json!({ "type": "Ready", "status": "False" })))?;
    // kubectl reads the subresource first.
    lab.sh("kubectl create clusterrole read --verb=get --resource=nodes/status")?;
    lab.sh("kubectl create clusterrolebinding read --clusterrole=read --serviceaccount=kube-system:overlay")?;
    until("the policy is active", SLOW, || {
        refused(&lab, &patch("other", &announcement), "only its own Node")
    })?;
    for body in [
        metadata("labels", json!({ "node-restriction.kubernetes.io/secure": "true" })),
        metadata("labels", json!({ "rack": null })),
        metadata("annotations", json!({ "owner": "b" })),
        metadata("annotations", json!({ "owner": null })),
        metadata("finalizers", json!(["example.com/hold"])),
        json!({ "status": { "addresses": [{ "type": "InternalIP", "address": "192.0.2.9" }] } }),
        json!({ "status": { "capacity": { "cpu": "99" } } }),
        condition(json!({ "type": "Ready", "status": "True" })),
        condition(json!({ "type": "Ready", "$patch": "delete" })),
    ] {
        refused(&lab, &patch("own", &body), "only the annotations")?;
    }
    [
        announcement,
        metadata("annotations", json!({ "overlay/vtep": null })),
        condition(json!({ "type": "NetworkUnavailable", "status": "False" })),
        condition(json!({ "type": "NetworkUnavailable", "$patch": "delete" })),
    ]
    .iter()
    .try_for_each(|body| lab.sh(&patch("own", body)).map(drop))
}

/// In a migration, Helm and kubectl say which connections a node's rollback interrupts.
pub(crate) fn move_warning() -> Result<()> {
    const WARNING: &str = "interrupts the connections";
    let lab = Lab::up("warning", Options::nodes(1)?)?;
    let check = |line: &str, should_warn| {
        let output = lab.sh(&format!("{line} 2>&1"))?;
        ensure!(output.contains(WARNING) == should_warn, "`{line}` printed: {output}");
        Ok(())
    };
    let helm = "helm upgrade --install overlay deploy/helm/overlay -n kube-system";
    let label = |arguments| format!("kubectl label node other --overwrite {arguments}");
    let dry_run = label("overlay/network=flannel --dry-run=server");
    lab.create("/api/v1/nodes", &json!({ "metadata": { "name": "other" } }))?;
    check(&label("overlay/network=overlay"), false)?;

    check(&format!("{helm} --set kubernetes.migrate_from_flannel=true"), true)?;
    until("the policy is active", SLOW, || check(&dry_run, true))?;
    for (arguments, moves_back) in [
        ("rack=1", false),
        ("overlay/network=flannel", true),
        ("rack=2", false),
        ("overlay/network=overlay", false),
    ] {
        check(&label(arguments), moves_back)?;
    }
    check(&format!("{helm} --reset-values"), false)?;
    until("the policy is gone", SLOW, || check(&dry_run, false))
}
