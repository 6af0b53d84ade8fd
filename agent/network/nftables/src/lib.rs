//! Runs `nft` and the host's other network tools, and asks the kernel over netlink. Upstream: `sigs.k8s.io/knftables`.

pub mod command;
pub mod netlink;
mod probe;
pub mod sockets;

use std::fmt;
use std::net::IpAddr;
use std::path::PathBuf;

pub use command::CommandError;

/// An IP family. It displays as nft spells it: `ip` or `ip6`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Family {
    /// IPv4.
    V4,
    /// IPv6.
    V6,
}

impl Family {
    /// Both.
    pub const ALL: [Family; 2] = [Family::V4, Family::V6];

    /// That of an address.
    pub fn of(address: IpAddr) -> Family {
        if address.is_ipv4() { Family::V4 } else { Family::V6 }
    }

    /// nft's type of its addresses.
    pub fn address_type(self) -> &'static str {
        match self {
            Family::V4 => "ipv4_addr",
            Family::V6 => "ipv6_addr",
        }
    }
}

impl fmt::Display for Family {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Family::V4 => "ip",
            Family::V6 => "ip6",
        })
    }
}

/// The host's `nft`. It acts on the network namespace of the calling thread.
#[derive(Clone, Debug)]
pub struct Nft(PathBuf);

impl Nft {
    /// Finds the host's, or a release's own where that is missing or does not work. Blocks.
    pub fn find() -> Option<Nft> {
        Some(Nft(probe::choose(command::find("nft")?, command::bundled("nft"))))
    }

    /// The program.
    pub fn into_path(self) -> PathBuf {
        self.0
    }

    /// Applies a script as one transaction.
    pub async fn apply(&self, script: &str) -> Result<(), CommandError> {
        command::run(&self.0, &["-f", "-"], script).await.map(drop)
    }

    /// Lists a table, with numbers for names and without counters' values; `None` if it does not exist.
    pub async fn list_table(&self, family: &str, name: &str) -> Result<Option<String>, CommandError> {
        match self.run(&["--numeric", "--stateless", "list", "table", family, name]).await {
            // nft has no exit code for ENOENT.
            Err(CommandError::Failed { output, .. }) if output.contains("No such file") => Ok(None),
            listing => listing.map(Some),
        }
    }

    /// What it prints for these arguments.
    pub async fn run(&self, args: &[&str]) -> Result<String, CommandError> {
        command::run(&self.0, args, "").await
    }
}

/// The commands that delete a table, whether or not it exists.
pub fn delete_table(family: impl fmt::Display, name: &str) -> String {
    format!("add table {family} {name}\ndelete table {family} {name}\n")
}
