//! Client options.

use std::fmt;
use std::time::Duration;

use skiff_store_client::pass_through::TlsSource;

/// An etcd user.
#[derive(Clone)]
pub struct Login {
    /// Its name.
    pub name: String,
    /// Its password.
    pub password: String,
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Login").field("name", &self.name).finish_non_exhaustive()
    }
}

/// Settings of a [`RemoteStore`](crate::RemoteStore).
#[derive(Clone)]
pub struct Options {
    /// TLS for `https://` endpoints, with our certificate, whose common name is our user unless a
    /// login is set.
    pub tls: Option<TlsSource>,
    /// Credentials, if etcd has auth enabled.
    pub login: Option<Login>,
    /// Timeout of a call, including all retries.
    pub timeout: Duration,
    /// Interval between status polls.
    pub status_interval: Duration,
    /// Event buffer size per watch, in bytes.
    pub watch_bytes: usize,
}

impl Default for Options {
    fn default() -> Self {
        Options {
            tls: None,
            login: None,
            // etcd itself gives up after 7 s.
            timeout: Duration::from_secs(15),
            status_interval: Duration::from_secs(5),
            watch_bytes: 1 << 20,
        }
    }
}

impl fmt::Debug for Options {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Options")
            .field("tls", &self.tls.is_some())
            .field("login", &self.login)
            .field("timeout", &self.timeout)
            .finish_non_exhaustive()
    }
}
