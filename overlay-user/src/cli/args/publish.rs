//! Arguments of `overlay publish`.

use clap::{Args, Subcommand};
use overlay_model::cluster::{NodePort, ServicePort};

use super::Output;

#[derive(Debug, Subcommand)]
pub(in crate::cli) enum Publish {
    /// Publish a service on a port of every node; backends see the client IP
    #[command(
        after_help = "Example: overlay publish add 8080:80 web\n         overlay publish add 53/udp blue.dns"
    )]
    Add(PublishAdd),
    /// List published ports
    #[command(visible_alias = "ls", after_help = "Example: overlay publish list -o json")]
    List(Output),
    /// Unpublish a port
    #[command(visible_alias = "rm", after_help = "Example: overlay publish delete 8080")]
    Delete {
        /// Published port; the protocol defaults to tcp
        #[arg(value_name = "PORT[/PROTO]")]
        port: NodePort,
        #[command(flatten)]
        output: Output,
    },
}

#[derive(Debug, Args)]
pub(in crate::cli) struct PublishAdd {
    /// Port on the nodes and target port on the service's VIP; TARGET defaults to PORT
    #[arg(value_name = "PORT[:TARGET][/PROTO]")]
    pub(in crate::cli) port: ServicePort,
    /// Service name or ID
    pub(in crate::cli) service: String,
    #[command(flatten)]
    pub(in crate::cli) output: Output,
}
