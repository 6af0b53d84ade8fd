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
    /// The names and values of all the component's flags, for `/flagz`.
    pub(crate) flags: Vec<(String, String)>,
}

impl SecureServing {
    /// Takes its flags out of `args`. `None` with `secure-port=0`, and with an invalid value: that is only a warning,
    /// because releases without the port start with any.
    pub(super) fn take(
        component: Component,
        args: &mut Vec<Arg>,
        warnings: &mut Vec<String>,
    ) -> Option<SecureServing> {
        let port = match component {
            Component::Controllers => 10257,
            Component::Scheduler => 10259,
        };
        let address = SocketAddr::new(Ipv4Addr::LOCALHOST.into(), port);
        let flags = args.iter().map(|arg| (arg.name.clone(), arg.value.clone())).collect();
        let mut serving = SecureServing { component, address, tls: TlsArgs::default(), flags };
        let mut is_valid = true;
        args.retain(|arg| match serving.set(arg) {
            Ok(is_taken) => !is_taken,
            Err(error) => {
                warnings.push(format!("{error}; the port of {} stays closed", component.name()));
                is_valid = false;
                false
            }
        });
        (is_valid && serving.address.port() != 0).then_some(serving)
    }

    /// Returns whether the argument is one of its flags.
    fn set(&mut self, arg: &Arg) -> Result<bool, ArgError> {
        let address = &mut self.address;
        match arg.name.as_str() {
            "bind-address" if arg.value.is_empty() => {}
            "bind-address" => {
                address.set_ip(arg.value.parse().map_err(|_| arg.invalid("expected an IP address"))?);
            }
            "secure-port" => {
                address.set_port(arg.value.parse().map_err(|_| arg.invalid("expected 0 to 65535"))?);
            }
            _ => return self.tls.take(arg),
        }
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The address, the number of TLS versions and the number of other flags; and the warnings.
    fn take(flags: &str) -> (Option<String>, Vec<String>) {
        let mut args: Vec<Arg> =
            flags.split(' ').map(|flag| Arg::parse("kube-scheduler-arg", flag)).collect();
        let mut warnings = Vec::new();
        let port = SecureServing::take(Component::Scheduler, &mut args, &mut warnings);
        (port.map(|port| format!("{} {} {}", port.address, port.tls.versions().len(), args.len())), warnings)
    }

    #[test]
    fn the_port_is_on_loopback_unless_it_is_moved_or_disabled() {
        for (flags, expected) in [
            ("v=2 bind-address=", Some("127.0.0.1:10259 2 1")),
            ("secure-port=1 bind-address=:: tls-min-version=VersionTLS13", Some("[::]:1 1 0")),
            ("bind-address=0.0.0.0 secure-port=0", None),
        ] {
            assert_eq!(take(flags), (expected.map(str::to_owned), Vec::new()));
        }
    }

    #[test]
    fn an_invalid_value_is_named_in_a_warning_and_closes_the_port() {
        for name in ["bind-address", "secure-port", "tls-min-version", "tls-cipher-suites"] {
            let (port, warnings) = take(&format!("{name}=65536"));
            assert_eq!((port, warnings.len()), (None, 1), "{name}");
            assert!(warnings[0].starts_with(&format!("--kube-scheduler-arg {name}: ")), "{warnings:?}");
        }
    }
}
