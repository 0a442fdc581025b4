//! Invokes a CNI plugin as a runtime does.

use std::{
    collections::BTreeMap,
    io::Write as _,
    net::IpAddr,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::{Command, Output, Stdio},
};

use overlay_lab::{Host, Netns, inside};
use serde_json::{Value, json};

/// The directory of Debian's reference plugins.
pub(crate) const REFERENCE: &str = "/usr/lib/cni";

#[derive(Clone)]
pub(crate) struct Call {
    host: PathBuf,
    program: PathBuf,
    variables: BTreeMap<&'static str, String>,
    pub(crate) config: Value,
}

impl Call {
    /// A call to our plugin on a host, for network blue and without a container.
    pub(crate) fn on(host: &Host) -> Self {
        let program = host.dir.join("overlay-cni");
        if !program.exists() {
            symlink(&host.overlay, &program).expect("a link");
        }
        let config = json!({ "cniVersion": "1.1.0", "name": "blue", "type": "overlay-cni", "runDir": host.dir.join("run") });
        Self { host: host.netns.path(), program, variables: [("CNI_PATH", REFERENCE.into())].into(), config }
    }

    /// The call for `eth0` of a container whose ID is the name of its namespace.
    pub(crate) fn of(&self, pod: &Netns) -> Self {
        self.env("CNI_CONTAINERID", pod.name())
            .env("CNI_NETNS", &pod.path().to_string_lossy())
            .env("CNI_IFNAME", "eth0")
    }

    pub(crate) fn env(&self, name: &'static str, value: &str) -> Self {
        let mut call = self.clone();
        call.variables.insert(name, value.to_owned());
        call
    }

    pub(crate) fn with(&self, key: &str, value: impl Into<Value>) -> Self {
        let mut call = self.clone();
        call.config[key] = value.into();
        call
    }

    /// The same call, to a reference plugin.
    pub(crate) fn to(&self, plugin: &str) -> Self {
        Self { program: Path::new(REFERENCE).join(plugin), ..self.with("type", plugin) }
    }

    /// The same call, to another executable.
    pub(crate) fn by(&self, program: &Path) -> Self {
        Self { program: program.to_owned(), ..self.clone() }
    }

    pub(crate) fn output(&self, command: &str, input: &[u8]) -> Output {
        let mut plugin = Command::new(&self.program);
        plugin.envs(&self.variables).env("CNI_COMMAND", command);
        inside(&self.host, || feed(&mut plugin, input)).expect("the host")
    }

    /// Runs the plugin on raw input and returns its output: `Err` for a non-zero exit code, `Null` if it prints
    /// nothing.
    pub(crate) fn raw(&self, command: &str, input: &[u8]) -> Result<Value, Value> {
        let output = self.output(command, input);
        let printed =
            if output.stdout.is_empty() { Ok(Value::Null) } else { serde_json::from_slice(&output.stdout) };
        let printed = printed.unwrap_or_else(|_| panic!("no JSON: {output:?}"));
        if output.status.success() { Ok(printed) } else { Err(printed) }
    }

    pub(crate) fn run(&self, command: &str) -> Result<Value, Value> {
        self.raw(command, self.config.to_string().as_bytes())
    }

    #[track_caller]
    pub(crate) fn add(&self) -> Value {
        self.run("ADD").expect("ADD")
    }

    /// Asserts that the command succeeds and prints nothing.
    #[track_caller]
    pub(crate) fn passes(&self, command: &str) {
        assert_eq!(self.run(command), Ok(Value::Null), "{command}");
    }

    #[track_caller]
    pub(crate) fn fails(&self, command: &str, code: u32, words: &str) {
        assert_error(self.run(command), code, words);
    }
}

/// Asserts an error in the specification's format, with a one-line message that contains `words`.
#[track_caller]
pub(crate) fn assert_error(outcome: Result<Value, Value>, code: u32, words: &str) {
    let error = outcome.expect_err(words);
    let is_named =
        error["msg"].as_str().is_some_and(|message| message.contains(words) && !message.contains('\n'));
    assert!(error["code"] == code && is_named && error["cniVersion"].is_string(), "{code}, {words}: {error}");
}

/// Runs a command with this standard input.
pub(crate) fn feed(command: &mut Command, input: &[u8]) -> Output {
    let child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
    let mut child = child.expect("started");
    // The command may exit before it has read all of its input.
    let _closed = child.stdin.take().expect("a pipe").write_all(input);
    child.wait_with_output().expect("exited")
}

/// The address at `index` in a CNI result.
pub(crate) fn ip(result: &Value, index: usize) -> IpAddr {
    let address = result["ips"][index]["address"].as_str().and_then(|address| address.split_once('/'));
    address.expect("an address with its length").0.parse().expect("an address")
}
