//! The API server: accepts connections and limits their number and lifetime.

pub use super::{
    control::Control,
    edit::{Edit, EditOptions, Edited},
    error::{ApiError, ApiResult},
};

use super::{
    access::Admins,
    fdstream::{Caller, Connection, FdStream},
    router::router,
    slots::Slots,
    socket::ApiSocket,
};
#[doc(hidden)]
pub use crate::deprecated::server::*;
use axum::{
    extract::connect_info::Connected,
    serve::{IncomingStream, Listener},
};
use std::{future::Future, io, time::Duration};

/// Maximum number of open connections. Beyond it, a new connection evicts an idle one.
const MAX_CONNECTIONS: usize = 256;

/// Maximum lifetime of a connection; longer than any request takes.
const LIFETIME: Duration = Duration::from_secs(30);

/// Grace period for open connections at shutdown.
const GRACE: Duration = Duration::from_secs(1);

/// Serves `control` on `socket` until `shutdown` completes. Only `admins` may make changes.
pub async fn serve<C: Control>(
    socket: ApiSocket,
    control: C,
    admins: Admins,
    shutdown: impl Future<Output = ()> + Send + 'static,
) -> io::Result<()> {
    serve_with(socket, control, admins, shutdown, LIFETIME).await
}

pub(super) async fn serve_with<C: Control>(
    socket: ApiSocket,
    control: C,
    admins: Admins,
    shutdown: impl Future<Output = ()> + Send + 'static,
    lifetime: Duration,
) -> io::Result<()> {
    let listener =
        FdListener { socket, lifetime, admins: admins.clone(), slots: Slots::new(MAX_CONNECTIONS) };
    let service = router(control, admins).into_make_service_with_connect_info::<Connection>();
    let (stop, mut stopped) = tokio::sync::watch::channel(false);
    let serving = axum::serve(listener, service).with_graceful_shutdown(async move {
        shutdown.await;
        // Fails only if the server has already stopped.
        let _stopped = stop.send(true);
    });
    tokio::select! {
        result = serving.into_future() => result,
        () = async {
            if stopped.wait_for(|stopped| *stopped).await.is_err() {
                std::future::pending::<()>().await;
            }
            tokio::time::sleep(GRACE).await;
        } => Ok(()),
    }
}

struct FdListener {
    socket: ApiSocket,
    lifetime: Duration,
    admins: Admins,
    slots: Slots,
}

impl Listener for FdListener {
    type Io = FdStream;
    type Addr = ();

    async fn accept(&mut self) -> (FdStream, ()) {
        loop {
            let accepted = self.socket.listener.accept().await;
            match accepted.and_then(|(stream, _)| Ok((Caller::of(&stream)?, stream))) {
                Ok((caller, stream)) => {
                    let slot = self.slots.take(self.admins.allow(caller)).await;
                    return (FdStream::new(stream, caller, self.lifetime, slot), ());
                }
                Err(error) => {
                    // Out of descriptors or memory: wait for connections to close.
                    tracing::warn!(%error, "cannot accept a connection");
                    tokio::time::sleep(Duration::from_millis(100)).await;
                }
            }
        }
    }

    fn local_addr(&self) -> io::Result<()> {
        Ok(())
    }
}

impl Connected<IncomingStream<'_, FdListener>> for Connection {
    fn connect_info(stream: IncomingStream<'_, FdListener>) -> Self {
        stream.io().connection()
    }
}
