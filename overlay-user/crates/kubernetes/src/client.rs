//! Locates the API server and its credentials.

use std::{
    env,
    error::Error,
    hash::{BuildHasher as _, RandomState},
    iter,
    net::IpAddr,
    path::Path,
    time::Duration,
};

use anyhow::anyhow;
use hyper::Uri;
use kube::{
    Client,
    config::{KubeConfigOptions, Kubeconfig},
};
use overlay_model::{
    config::{KubernetesSection, server_url},
    paths::Paths,
};
use overlay_util::text_file;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The server ends any request but a watch after a minute.
const READ_TIMEOUT: Duration = Duration::from_secs(65);
/// The initial and maximum backoff after a failure.
const INITIAL_BACKOFF: Duration = Duration::from_millis(500);
const MAX_BACKOFF: Duration = Duration::from_secs(16);

/// An API server.
#[derive(Clone)]
pub(super) struct Server {
    pub(super) client: Client,
    url: Uri,
}

/// Creates a client without sending a request.
pub(super) async fn connect(paths: &Paths, section: &KubernetesSection) -> anyhow::Result<Server> {
    let mut config = match &section.kubeconfig {
        Some(path) => from_file(path).await.map_err(|error| {
            anyhow!("cannot use {}: {}; correct cluster.kubernetes.kubeconfig", path.display(), cause(&error))
        })?,
        None => in_cluster(paths)?,
    };
    config.cluster_url = section.server.clone().unwrap_or(config.cluster_url);
    (config.connect_timeout, config.read_timeout) = (Some(CONNECT_TIMEOUT), Some(READ_TIMEOUT));
    choose_proxy(&mut config);
    // Failures are reported and retried by `Backoff` instead.
    config.default_retry = false;
    let url = config.cluster_url.clone();
    let client = Client::try_from(config)
        .map_err(|error| anyhow!("cannot use the credentials for {url}: {}; correct them", cause(&error)))?;
    Ok(Server { client, url })
}

/// Applies the rules of Go's `ProxyFromEnvironment` that kube lacks: `HTTPS_PROXY` needs no scheme, and is not for loopback
/// addresses or plain HTTP.
pub fn choose_proxy(config: &mut kube::Config) {
    let is_chosen = |text: &String| text.parse().is_ok_and(|url| config.proxy_url == Some(url));
    let Some(text) = ["HTTPS_PROXY", "https_proxy"].into_iter().flat_map(env::var).find(is_chosen) else {
        return;
    };
    let host = config.cluster_url.host().unwrap_or_default().trim_matches(['[', ']']);
    let is_loopback = host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
    if is_loopback || config.cluster_url.scheme_str() == Some("http") {
        config.proxy_url = None;
    } else if !text.contains("://") {
        config.proxy_url = format!("http://{text}").parse().ok();
    }
}

async fn from_file(path: &Path) -> Result<kube::Config, kube::config::KubeconfigError> {
    kube::Config::from_custom_kubeconfig(Kubeconfig::read_from(path)?, &KubeConfigOptions::default()).await
}

fn in_cluster(paths: &Paths) -> anyhow::Result<kube::Config> {
    let mut config = kube::Config::incluster().map_err(|error| {
        anyhow!(
            "not running in a pod with a service account ({}); set cluster.kubernetes.kubeconfig",
            cause(&error)
        )
    })?;
    // Without kube-proxy, the API server's ClusterIP does not work until this agent has synced the cluster.
    let path = paths.run_dir.join(super::SERVER_FILE);
    if path.exists() {
        let url = text_file::read(&path, 4096).and_then(|text| server_url(&text));
        config.cluster_url = url.map_err(|message| anyhow!("{}: {message}", path.display()))?;
    }
    Ok(config)
}

impl Server {
    /// Formats the error of a failed action as one sentence.
    pub(super) fn failure(&self, action: &str, error: &(dyn Error + 'static)) -> String {
        format!("cannot {action} at the API server {}: {}", self.url, cause(error))
    }
}

/// The first line of the root cause. The outer errors only repeat it.
pub fn cause(error: &(dyn Error + 'static)) -> String {
    let innermost = iter::successors(Some(error), |&error| error.source()).last().unwrap_or(error);
    innermost.to_string().lines().next().unwrap_or_default().to_owned()
}

/// Whether the server responded with this HTTP status.
pub(super) fn has_status(error: &kube::Error, code: u16) -> bool {
    matches!(error, kube::Error::Api(status) if status.code == code)
}

/// Exponential backoff with jitter, so that nodes do not all retry at once.
pub(super) struct Backoff(Duration);

impl Backoff {
    pub(super) const fn new() -> Self {
        Self(INITIAL_BACKOFF)
    }

    pub(super) async fn wait(&mut self) {
        let random = RandomState::new().hash_one(()) as u8;
        tokio::time::sleep(self.0 / 2 + self.0 * u32::from(random) / 512).await;
        self.0 = (self.0 * 2).min(MAX_BACKOFF);
    }
}
