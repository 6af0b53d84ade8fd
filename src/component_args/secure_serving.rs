//! The flags for the port of the controller manager or the scheduler.
//!
//! Upstream: `SecureServingOptions` of `k8s.io/apiserver/pkg/server/options`.

use std::net::{Ipv4Addr, SocketAddr};

use skiff_controllers::Component;

use super::{Arg, ArgError, TlsArgs};

/// Where a component serves its health and metrics.
#[derive(Debug)]
pub(crate) struct SecureServing {
    pub(crate) component: Component,
    pub(crate) address: SocketAddr,
    pub(crate) tls: TlsArgs,
}

impl SecureServing {
    /// Takes its flags out of `args`; `None` with `secure-port=0`.
    pub(super) fn take(component: Component, args: &mut Vec<Arg>) -> Result<Option<SecureServing>, ArgError> {
        let port = match component {
            Component::Controllers => 10257,
            Component::Scheduler => 10259,
        };
        let (mut address, mut tls) = (SocketAddr::new(Ipv4Addr::LOCALHOST.into(), port), TlsArgs::default());
        for arg in std::mem::take(args) {
            match arg.name.as_str() {
                "bind-address" if arg.value.is_empty() => {}
                "bind-address" => {
                    address.set_ip(arg.value.parse().map_err(|_| arg.invalid("expected an IP address"))?)
                }
                "secure-port" => {
                    address.set_port(arg.value.parse().map_err(|_| arg.invalid("expected 0 to 65535"))?)
                }
                _ if tls.take(&arg)? => {}
                _ => args.push(arg),
            }
        }
        Ok((address.port() != 0).then_some(SecureServing { component, address, tls }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The address, the number of TLS versions, and the number of other flags.
    fn take(flags: &str) -> Result<Option<String>, ArgError> {
        let mut args: Vec<Arg> =
            flags.split(' ').map(|flag| Arg::parse("kube-scheduler-arg", flag)).collect();
        let port = SecureServing::take(Component::Scheduler, &mut args)?;
        Ok(port.map(|port| format!("{} {} {}", port.address, port.tls.versions().len(), args.len())))
    }

    #[test]
    fn the_port_is_on_loopback_unless_it_is_moved_or_disabled() {
        for (flags, expected) in [
            ("v=2 bind-address=", Some("127.0.0.1:10259 2 1")),
            ("secure-port=1 bind-address=:: tls-min-version=VersionTLS13", Some("[::]:1 1 0")),
            ("bind-address=0.0.0.0 secure-port=0", None),
        ] {
            assert_eq!(take(flags).unwrap().as_deref(), expected);
        }
        for (flag, name) in [("bind-address=host", "bind-address"), ("secure-port=65536", "secure-port")] {
            assert!(take(flag).unwrap_err().to_string().contains(name));
        }
    }
}
