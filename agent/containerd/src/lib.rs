//! Runs containerd as a child: its configuration, registries, the sandbox image and image archives.
//!
//! ```no_run
//! # async fn node() -> Result<(), skiff_containerd::Error> {
//! use skiff_containerd::{Config, Containerd};
//!
//! let config = Config::new("/var/lib/skiff/agent".as_ref());
//! let containerd = Containerd::start(config).await?;
//! containerd.images_imported().await;
//! let cri = containerd.cri();
//! // Run the kubelet; containerd is restarted whenever it exits.
//! containerd.stop().await;
//! # Ok(())
//! # }
//! ```
//!
//! K3s: `pkg/agent/containerd`.

mod cni_dir;
mod config;
mod config_toml;
mod error;
mod files;
mod host;
mod images;
mod k3s_paths;
mod log;
mod process;
mod programs;
mod registries;
mod supervisor;

pub use config::Config;
pub use error::Error;
pub use images::{ImageFailures, ImportError};
pub use k3s_paths::link_k3s_server_paths;
pub use programs::{CNI_PLUGINS_NAME, cni_bin_dir, find_program, required_programs};
pub use registries::{RegistriesError, render_registries};
pub use supervisor::Containerd;
