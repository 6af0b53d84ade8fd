//! A connection that many clients share, and that is made again once it breaks.

use std::sync::Arc;
use std::time::{Duration, Instant};

use prost::Message;
use tokio::sync::Mutex;

use super::{Access, Address, Connection, Failure, Method, Stream};

/// Pause after a connection could not be made.
const PAUSE: Duration = Duration::from_millis(100);

/// A connection to one server.
pub(crate) struct Link {
    access: Arc<Access>,
    address: Address,
    current: Mutex<Current>,
}

struct Current {
    connection: Connection,
    /// How often it was made.
    made: u64,
    failed: Option<Instant>,
}

impl Link {
    /// Connects to the server of a number; they are taken in turn.
    pub(crate) async fn open(access: &Arc<Access>, number: usize) -> Result<Arc<Self>, Failure> {
        let address = access.addresses.get(number % access.addresses.len().max(1));
        let address = address.cloned().ok_or_else(|| Failure::Lost("no endpoint specified".to_owned()))?;
        let connection = Connection::open(access, &address).await?;
        let current = Current { connection, made: 0, failed: None };
        Ok(Arc::new(Self { access: access.clone(), address, current: Mutex::new(current) }))
    }

    /// A client on this connection.
    pub(crate) async fn client(self: &Arc<Self>) -> Client {
        let current = self.current.lock().await;
        Client { link: self.clone(), connection: current.connection.clone(), made: current.made }
    }
}

/// One of those who share it.
pub(crate) struct Client {
    link: Arc<Link>,
    connection: Connection,
    made: u64,
}

impl Client {
    /// Asks once. Where the connection is lost, the next call has another one.
    pub(crate) async fn call<R>(&mut self, method: Method, request: &impl Message) -> Result<R, Failure>
    where
        R: Message + Default,
    {
        let answer = self.connection.call(method, request).await;
        if let Err(Failure::Lost(_)) = &answer {
            Box::pin(self.renew()).await;
        }
        answer
    }

    /// Begins a call of many messages.
    pub(crate) async fn stream(&mut self, method: Method, first: &impl Message) -> Result<Stream, Failure> {
        let stream = self.connection.stream(method, first).await;
        if let Err(Failure::Lost(_)) = &stream {
            Box::pin(self.renew()).await;
        }
        stream
    }

    /// How long a call may take.
    pub(crate) fn patience(&self) -> Duration {
        self.link.access.call_timeout
    }

    /// Takes the connection that another client made meanwhile, or makes one. To be boxed: it is
    /// many times as large as a call.
    async fn renew(&mut self) {
        let mut current = self.link.current.lock().await;
        if current.made == self.made {
            // Whoever waited for the lock meanwhile need not find out the same.
            let is_known = current.failed.is_some_and(|failed| failed.elapsed() < PAUSE);
            let opened = match is_known {
                true => None,
                false => Connection::open(&self.link.access, &self.link.address).await.ok(),
            };
            let Some(connection) = opened else {
                if !is_known {
                    current.failed = Some(Instant::now());
                }
                drop(current);
                // The next call fails, and tries again.
                return tokio::time::sleep(PAUSE).await;
            };
            *current = Current { connection, made: self.made + 1, failed: None };
        }
        (self.connection, self.made) = (current.connection.clone(), current.made);
    }
}
