//! `overlay-cni`: the operations of the CNI specification 1.1.0.
//!
//! <https://github.com/containernetworking/cni/blob/main/SPEC.md>

mod call;
mod check;
mod config;
pub(super) mod loopback;
mod result;
mod status;
mod version;

use std::{
    env,
    ffi::OsString,
    io::{self, IsTerminal as _},
    process::ExitCode,
};

use overlay_api::types::Attachment;
use overlay_host::netlink::{container::Container, shaping::ifb_name};
use overlay_util::words::list;
use serde_json::{Map, Value, json};

use self::{
    call::{Call, Command, Environment},
    config::Config,
    version::Version,
};
use super::{CNI_NAME, Result, agent::Agent, attach::enter, block_on, finish, read_input};

const HELP: &str = r#"Attaches containers to a network of the overlay agent. A container runtime runs it.

Example:
  echo '{"cniVersion": "1.0.0", "name": "blue", "type": "overlay-cni"}' |
    CNI_COMMAND=ADD CNI_CONTAINERID=c1 CNI_NETNS=/run/netns/c1 CNI_IFNAME=eth0 overlay-cni"#;

pub(super) fn run(args: &[OsString]) -> ExitCode {
    serve(args, (CNI_NAME, HELP), &Version::ALL.map(Version::name), |command, environment, input| {
        let config = Config::read(input)?;
        block_on(execute(Call::read(command, environment, &config)?, config))
    })
}

/// Handles what all plugins share: the help, VERSION and the format of errors. `operation` gets the other commands.
fn serve(
    args: &[OsString],
    (name, help): (&str, &str),
    versions: &[&str],
    operation: impl FnOnce(Command, &Environment<'_>, &[u8]) -> Result<Option<Value>>,
) -> ExitCode {
    let environment =
        Environment(&|name| env::var_os(name).map(|value| value.to_string_lossy().into_owned()));
    let command = environment.command();
    if env::var_os("CNI_COMMAND").is_none() && (!args.is_empty() || io::stdin().is_terminal()) {
        println!("{name} {}, for CNI {}\n{help}", env!("CARGO_PKG_VERSION"), list(versions));
        return ExitCode::SUCCESS;
    }
    let input = read_input();
    let requested = input.as_deref().ok().and_then(version::requested);
    let version = requested.as_deref().unwrap_or(Version::V1_1_0.name());
    let outcome = command.and_then(|command| match command {
        Some(command) => operation(command, &environment, &input?),
        None => Ok(Some(json!({ "cniVersion": version, "supportedVersions": versions }))),
    });
    finish(
        outcome.map_err(
            |error| json!({ "cniVersion": version, "code": error.code as u32, "msg": error.message }),
        ),
    )
}

/// Whether the environment and input form a valid call, for the fuzz targets.
#[cfg(feature = "decoders")]
pub fn decodes(variable: &dyn Fn(&str) -> Option<String>, input: &[u8]) -> bool {
    let environment = Environment(variable);
    let (Ok(Some(command)), Ok(config)) = (environment.command(), Config::read(input)) else { return false };
    Call::read(command, &environment, &config).is_ok()
}

async fn execute(call: Call, config: Config) -> Result<Option<Value>> {
    let agent = Agent::at(config.run_dir.as_deref());
    match call {
        Call::Add(request, mut result) => {
            for name in config.ignored_capabilities() {
                eprintln!(
                    "overlay: the capability {name} has no effect; remove it from the configuration {}",
                    config.name
                );
            }
            let attached = request.attach(&agent, &namespace(&request.netns)?).await?;
            result.add(&attached, &request.netns, config.version()?);
            let own = json!({ "nameservers": attached.dns_servers, "search": attached.search_domains() });
            let own = own.as_object().filter(|_| !attached.dns_servers.is_empty()).cloned();
            // Runtimes pass an empty object for none.
            let is_set = |dns: &Map<String, Value>| own.is_none() || !dns.is_empty();
            result.dns = config.dns().filter(is_set).or(result.dns.filter(is_set)).or(own);
            return Ok(Some(json!(result)));
        }
        Call::Del(attachment, netns) => delete(&agent, &attachment, netns.as_deref()).await?,
        Call::Check(request, result) => {
            check::check(&agent.without_waiting(), &namespace(&request.netns)?, &request, &result).await?;
        }
        Call::Gc(valid) => collect_garbage(&agent, &config.name, &valid).await?,
        Call::Status => status::check(&agent.without_waiting(), &config).await?,
    }
    Ok(None)
}

fn namespace(path: &str) -> Result<Container> {
    enter(path).map_err(|error| error.code.error(format!("CNI_NETNS: {error}")))
}

async fn delete(agent: &Agent, attachment: &Attachment, netns: Option<&str>) -> Result<()> {
    agent.detach(attachment).await?;
    // If the namespace is gone, so are its devices.
    if let Some(Ok(container)) = netns.map(enter) {
        container.delete(&ifb_name(attachment)).await?;
        container.sync_rules().await?;
    }
    Ok(())
}

/// Removes the attachments of a configuration that are not in `valid`, continuing after errors.
async fn collect_garbage(agent: &Agent, config: &str, valid: &[Attachment]) -> Result<()> {
    let mut outcome = Ok(());
    for attachment in agent.attachments().await?.into_iter().map(|info| info.attachment) {
        if attachment.config == config && !valid.contains(&attachment) {
            outcome = outcome.and(agent.detach(&attachment).await);
        }
    }
    outcome
}
