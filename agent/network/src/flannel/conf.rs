//! The backend and its options, from `--flannel-backend` and `--flannel-conf`. Flannel: `net-conf.json`.

use std::path::Path;

use serde::de::DeserializeOwned;
use serde_json::{Map, Value};
use skiff_nftables::Family;

use super::wireguard::Key;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Backend {
    Vxlan,
    HostGw,
    Wireguard,
}

impl Backend {
    fn parse(name: &str) -> Result<Backend, ConfError> {
        match name.to_ascii_lowercase().as_str() {
            "vxlan" | "" => Ok(Backend::Vxlan),
            "host-gw" => Ok(Backend::HostGw),
            "wireguard" | "wireguard-native" => Ok(Backend::Wireguard),
            _ => Err(ConfError::Backend(name.to_owned())),
        }
    }

    /// As the annotation `backend-type` has it.
    pub(super) fn name(self) -> &'static str {
        match self {
            Backend::Vxlan => "vxlan",
            Backend::HostGw => "host-gw",
            Backend::Wireguard => "wireguard",
        }
    }

    /// The bytes that encapsulation adds to a packet.
    pub(super) fn overhead(self, family: Family) -> u32 {
        match (self, family) {
            (Backend::Vxlan, Family::V4) => 50,
            (Backend::Vxlan, Family::V6) => 70,
            (Backend::HostGw, _) => 0,
            (Backend::Wireguard, _) => 80,
        }
    }
}

#[derive(Debug, thiserror::Error)]
pub(super) enum ConfError {
    #[error("the backend {0:?} is none of vxlan, host-gw and wireguard-native")]
    Backend(String),
    #[error(transparent)]
    Read(#[from] std::io::Error),
    #[error("{key} must be {expected}")]
    Value { key: &'static str, expected: &'static str },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Conf {
    pub(super) backend: Backend,
    pub(super) vni: u32,
    /// The UDP ports over IPv4 and IPv6.
    ports: [u16; 2],
    /// The MTU between nodes, in place of the interface's.
    pub(super) mtu: Option<u32>,
    pub(super) direct_routing: bool,
    pub(super) keepalive_seconds: u16,
    pub(super) preshared_key: Option<Key>,
    /// What the file says that is not honoured.
    pub(super) warnings: Vec<String>,
}

/// A JSON object whose keys match in any case, as in Go.
struct Keys(Map<String, Value>);

impl Keys {
    fn take<T: DeserializeOwned>(
        &mut self,
        key: &'static str,
        expected: &'static str,
        valid: impl Fn(&T) -> bool,
    ) -> Result<Option<T>, ConfError> {
        let name = key.rsplit('.').next().unwrap_or(key);
        let found = self.0.keys().find(|found| found.eq_ignore_ascii_case(name)).cloned();
        let value = found.and_then(|found| self.0.shift_remove(&found)).filter(|value| !value.is_null());
        // serde's own message would quote the value, which may be a key.
        let read = |value| {
            serde_json::from_value(value).ok().filter(&valid).ok_or(ConfError::Value { key, expected })
        };
        value.map(read).transpose()
    }

    fn port(&mut self, key: &'static str, default: u16) -> Result<u16, ConfError> {
        Ok(self.take(key, "a port", |_| true)?.filter(|port| *port != 0).unwrap_or(default))
    }
}

impl Conf {
    /// Blocks.
    pub(super) fn read(flag: &str, file: Option<&Path>) -> Result<Conf, ConfError> {
        Conf::parse(flag, file.map(crate::read_json).transpose()?.unwrap_or_else(|| Map::new().into()))
    }

    pub(super) fn parse(flag: &str, file: Value) -> Result<Conf, ConfError> {
        let Value::Object(top) = file else {
            return Err(ConfError::Value { key: "the file", expected: "a JSON object" });
        };
        let mut top = Keys(top);
        let mut keys = Keys(top.take("Backend", "an object", |_| true)?.unwrap_or_default());
        let of_cluster = Backend::parse(flag)?;
        let named: Option<String> = keys.take("Backend.Type", "a string", |_| true)?;
        let mut conf = Conf {
            backend: named.map_or(Ok(of_cluster), |name| Backend::parse(&name))?,
            vni: 1,
            ports: [0; 2],
            mtu: keys.take("Backend.MTU", "a number from 576 to 65535", |mtu| (576..=65535).contains(mtu))?,
            direct_routing: false,
            keepalive_seconds: 25,
            preshared_key: None,
            warnings: Vec::new(),
        };
        match conf.backend {
            Backend::Vxlan => {
                let vni = keys.take("Backend.VNI", "a number below 16777216", |vni: &u32| *vni < 1 << 24)?;
                conf.vni = vni.unwrap_or(conf.vni);
                conf.ports = [keys.port("Backend.Port", 8472)?; 2];
                conf.direct_routing =
                    keys.take("Backend.DirectRouting", "true or false", |_| true)?.unwrap_or(false);
            }
            Backend::HostGw => {}
            Backend::Wireguard => {
                conf.ports =
                    [keys.port("Backend.ListenPort", 51820)?, keys.port("Backend.ListenPortV6", 51821)?];
                let keepalive =
                    keys.take("Backend.PersistentKeepaliveInterval", "a number of seconds", |_| true)?;
                conf.keepalive_seconds = keepalive.unwrap_or(conf.keepalive_seconds);
                let is_key = |text: &String| text.is_empty() || Key::parse(text).is_some();
                let key = keys.take("Backend.PSK", "32 bytes in base64", is_key)?;
                conf.preshared_key = key.and_then(|text| Key::parse(&text));
            }
        }
        if conf.backend != of_cluster {
            conf.warnings
                .push(format!("Backend.Type {} overrides --flannel-backend={flag}", conf.backend.name()));
        }
        let others = top.0.keys().cloned().chain(keys.0.keys().map(|key| format!("Backend.{key}")));
        conf.warnings.extend(others.map(|key| format!("the key {key:?} is not honoured")));
        Ok(conf)
    }

    pub(super) fn port(&self, family: Family) -> u16 {
        self.ports[usize::from(family == Family::V6)]
    }

    /// The device of a family; host-gw has none.
    pub(super) fn device(&self, family: Family) -> Option<String> {
        let name = match (self.backend, family) {
            (Backend::HostGw, _) => return None,
            (Backend::Vxlan, Family::V4) => format!("flannel.{}", self.vni),
            // A name has 15 bytes at most.
            (Backend::Vxlan, Family::V6) if self.vni > 9999 => format!("flannel6.{:x}", self.vni),
            (Backend::Vxlan, Family::V6) => format!("flannel-v6.{}", self.vni),
            (Backend::Wireguard, Family::V4) => "flannel-wg".to_owned(),
            (Backend::Wireguard, Family::V6) => "flannel-wg-v6".to_owned(),
        };
        Some(name.replace("flannel.", if self.vni > 9_999_999 { "flannel" } else { "flannel." }))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn keys_match_in_any_case_and_the_others_are_named() {
        let file = json!({"Network": "10.0.0.0/8", "backend": {
            "TYPE": "VXLAN", "vni": 7, "Port": 4789, "MTU": 1400, "directRouting": true, "GBP": true}});
        let conf = Conf::parse("host-gw", file).unwrap();
        assert_eq!((conf.port(Family::V6), conf.mtu, conf.direct_routing), (4789, Some(1400), true));
        assert_eq!(conf.device(Family::V6).unwrap(), "flannel-v6.7");
        let expected = [
            "Backend.Type vxlan overrides --flannel-backend=host-gw",
            "the key \"Network\" is not honoured",
            "the key \"Backend.GBP\" is not honoured",
        ];
        assert_eq!(conf.warnings, expected);
    }

    #[test]
    fn every_vni_has_device_names() {
        for vni in [0, 9999, 10_000, 9_999_999, 10_000_000, 16_777_215] {
            let conf = Conf::parse("vxlan", json!({"Backend": {"VNI": vni}})).unwrap();
            assert!(Family::ALL.iter().all(|family| conf.device(*family).unwrap().len() <= 15), "{vni}");
        }
    }

    #[test]
    fn a_bad_value_is_refused_by_its_key_and_a_secret_is_not_quoted() {
        for (backend, named) in [
            (json!({"Type": "udp"}), "\"udp\""),
            (json!({"VNI": 1 << 24}), "Backend.VNI"),
            (json!({"Port": "8472"}), "Backend.Port"),
            (json!({"MTU": 20}), "Backend.MTU"),
            (json!({"Type": "wireguard", "PSK": "s3cret"}), "Backend.PSK"),
            (json!([]), "Backend must"),
        ] {
            let error = Conf::parse("vxlan", json!({"Backend": backend})).unwrap_err().to_string();
            assert!(error.contains(named) && !error.contains("s3cret"), "{error}");
        }
    }
}
