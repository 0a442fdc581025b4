//! The Helm chart renders, with its defaults and with the values of each release.

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::Command,
};

use overlay_lab::{Release, run, skip};
use overlay_user::config::Config;
use serde_json::Value;

use crate::recorded;

fn deploy(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy").join(path)
}

/// The path of Helm. If xtask could not install it, reports the test `name` as skipped.
fn helm(name: &str) -> Option<PathBuf> {
    let helm = env::var_os("OVERLAY_KUBERNETES_DIR").map(|dir| Path::new(&dir).join("helm"));
    if helm.is_none() {
        skip(name, "Helm is not installed; `cargo xtask test compat` needs micromamba and conda-forge");
    }
    helm
}

fn template(helm: &Path) -> Command {
    let mut command = Command::new(helm);
    command.args(["template", "overlay", "--namespace", "kube-system"]).arg(deploy("helm/overlay"));
    command
}

fn objects(yaml: &str) -> Vec<Value> {
    serde_saphyr::from_multiple(yaml).expect("YAML")
}

/// The strings and numbers in a value.
fn scalars(value: &Value) -> Vec<String> {
    match value {
        Value::Null | Value::Bool(_) => Vec::new(),
        Value::Number(number) => vec![number.to_string()],
        Value::String(text) => text.lines().map(str::to_owned).collect(),
        Value::Array(items) => items.iter().flat_map(scalars).collect(),
        Value::Object(map) => map.values().flat_map(scalars).collect(),
    }
}

#[test]
fn the_defaults_render_the_manifest() {
    let Some(helm) = helm("chart::the_defaults_render_the_manifest") else { return };
    run(Command::new(&helm).args(["lint", "--strict"]).arg(deploy("helm/overlay"))).expect("no findings");
    let manifest = fs::read_to_string(deploy("kubernetes/overlay.yaml")).expect("read");
    assert_eq!(objects(&run(&mut template(&helm)).expect("rendered")), objects(&manifest));
    let misspelled = run(template(&helm).arg("--set=kubernetes.mut=1400")).expect_err("refused");
    assert!(format!("{misspelled:#}").contains("schema"), "{misspelled:#}");
}

#[test]
fn the_values_of_each_release_take_effect() {
    let Some(helm) = helm("chart::the_values_of_each_release_take_effect") else { return };
    for release in Release::E297773.and_later() {
        let file = recorded::file(release, "values.yaml");
        let rendered = run(template(&helm).arg("--values").arg(&file)).expect("rendered");
        let values = objects(&fs::read_to_string(&file).expect("read")).remove(0);
        for scalar in scalars(&values) {
            assert!(rendered.contains(&scalar), "{release:?}: {scalar} has no effect");
        }
        assert!(rendered.contains("--allow-other"), "{release:?}: cni.allowOther has no effect");
        assert_eq!(rendered.contains("mount-bpffs"), values["mountBpffs"] == true, "{release:?}");

        let objects = objects(&rendered);
        let text =
            objects.iter().find_map(|object| object["data"]["overlay.toml"].as_str()).expect("a ConfigMap");
        let config: Value = toml::from_str(text).expect("TOML");
        assert_eq!(
            [&config["cluster"]["kubernetes"], &config["node"], &config["firewall"]],
            [&values["kubernetes"], &values["node"], &values["firewall"]],
        );
        Config::parse(text, "h1").expect("the agent accepts it");
    }
}

/// The host paths that the containers mount at `at`.
fn mounted(objects: &[Value], at: &str) -> Vec<String> {
    let items = |list: &Value| list.as_array().cloned().unwrap_or_default();
    let mut paths = Vec::new();
    for pod in objects.iter().map(|object| &object["spec"]["template"]["spec"]) {
        let containers = [items(&pod["initContainers"]), items(&pod["containers"])].concat();
        let mounts = containers.iter().flat_map(|container| items(&container["volumeMounts"]));
        for mount in mounts.filter(|mount| mount["mountPath"] == at) {
            let volume = items(&pod["volumes"]).into_iter().find(|volume| volume["name"] == mount["name"]);
            paths.extend(scalars(&volume.expect("a volume")["hostPath"]["path"]));
        }
    }
    paths.dedup();
    paths
}

#[test]
fn the_distribution_selects_the_host_paths() {
    const SNAP: &str = "/var/snap/microk8s/current";
    let Some(helm) = helm("chart::the_distribution_selects_the_host_paths") else { return };
    let credentials = format!("{SNAP}/credentials");
    let paths = |values: &str| {
        // A migration adds the DaemonSet that uninstalls.
        let values = format!("--set=kubernetes.migrate_from_flannel=true,{values}");
        let objects = objects(&run(template(&helm).arg(values)).expect("rendered"));
        ["/opt/cni/bin", "/etc/cni/net.d", &format!("/host{credentials}")]
            .map(|at| mounted(&objects, at).join(" "))
    };
    for name in ["", "k3s", "rke2", "k0s"] {
        assert_eq!(paths(&format!("distribution={name}")), ["/opt/cni/bin", "/etc/cni/net.d", ""], "{name}");
    }
    let of_k3s = |values: &str| {
        let objects = objects(&run(template(&helm).arg("--set").arg(values)).expect("rendered"));
        ["/k3s/bin", "/k3s/net.d"].map(|at| mounted(&objects, at).join(" "))
    };
    let [bin, conf] = ["/var/lib/rancher/k3s/data/cni", "/var/lib/rancher/k3s/agent/etc/cni/net.d"];
    assert_eq!(of_k3s("distribution=k3s"), [bin, conf]);
    assert_eq!(of_k3s("distribution=k3s,cni.binDir=/b"), ["", conf]);
    assert_eq!(of_k3s("distribution=k3s,cni.confDir=/c"), [bin, ""]);
    assert_eq!(of_k3s("distribution=rke2"), ["", ""]);
    let (bin, conf) = (format!("{SNAP}/opt/cni/bin"), format!("{SNAP}/args/cni-network"));
    assert_eq!(paths("distribution=microk8s"), [&*bin, &conf, &credentials]);
    assert_eq!(paths("distribution=microk8s,cni.binDir=/b"), ["/b", &conf, &credentials]);
    assert_eq!(paths("distribution=microk8s,cni.confDir=/c"), [&*bin, "/c", &credentials]);
    for values in ["--set=distribution=k4s", "--set=cni.binDir=bin"] {
        let refused = run(template(&helm).arg(values)).expect_err("refused");
        assert!(format!("{refused:#}").contains("schema"), "{refused:#}");
    }
}

#[test]
fn the_customary_values_take_effect() {
    let Some(helm) = helm("chart::the_customary_values_take_effect") else { return };
    let render = |values: &str| run(template(&helm).arg("--set").arg(values)).map(|yaml| objects(&yaml));
    let digest = format!("sha256:{}", "0".repeat(64));
    let all = render(&format!(
        "podLabels.team=net,podAnnotations.scrape=true,affinity.nodeAffinity.x=y,image.digest={digest},node.endpoints=veth,\
         extraConfig=[vxlan]\r\nport = 8472\r\n[ node ] # the second NIC\r\nunderlay = \"eth1\""
    ));
    let find = |path| {
        all.as_ref().expect("rendered").iter().find_map(|object| object.pointer(path)?.as_str()).expect(path)
    };
    assert_eq!(find("/spec/template/metadata/labels/team"), "net");
    assert_eq!(find("/spec/template/metadata/annotations/scrape"), "true");
    assert_eq!(find("/spec/template/spec/affinity/nodeAffinity/x"), "y");
    assert!(find("/spec/template/spec/initContainers/0/image").ends_with(&format!("@{digest}")));
    let config = Config::parse(find("/data/overlay.toml"), "h1").expect("the agent accepts it");
    assert_eq!((config.node.underlay.as_deref(), config.vxlan.port), (Some("eth1"), 8472));

    let twice =
        render("node.endpoints=veth,extraConfig=[node]\nendpoints = \"netkit\"").expect_err("refused");
    assert!(format!("{twice:#}").contains("sets node.endpoints already"), "{twice:#}");
    assert_eq!(
        render("enabled=false,kubernetes.migrate_from_flannel=true").expect("rendered"),
        [] as [Value; 0]
    );
}
