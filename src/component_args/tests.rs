use super::tables::{CONTROLLER_MANAGER, SCHEDULER};
use super::*;
use crate::cli::Request;
use crate::cli::server::SERVER;

fn settings(argument: &str) -> Settings {
    match Settings::parse_layers(&SERVER, [argument.to_owned()], []) {
        Ok(Request::Run(settings)) => settings,
        _ => panic!("{argument}"),
    }
}

/// `silent`, `warned` or `refused`.
fn verdict(component: &Component, text: &str) -> &'static str {
    let (mut warnings, arg) = (Vec::new(), Arg::parse(component.flags[0], text));
    let said = component.ignore(&arg, &mut warnings).err().map(|error| error.to_string());
    assert!(said.iter().chain(&warnings).all(|said| said.contains(&arg.name) && !said.contains("hunter2")));
    match (said, warnings.len()) {
        (Some(_), _) => "refused",
        (None, 0) => "silent",
        (None, _) => "warned",
    }
}

#[test]
fn plus_and_minus_keep_the_default_of_k3s() {
    let values = |texts: &str| {
        let args: Vec<_> = texts.split(' ').map(|text| Arg::parse("kube-apiserver-arg", text)).collect();
        values_with_default(&args, "a", "k3s").join(" ")
    };
    assert_eq!(["b=1", "a=1 a=2", "a+=1 --a-=2", "a=1 a-=2"].map(values), ["k3s", "1 2", "2 k3s 1", "2 1"]);
    for (text, is_accepted) in
        [("cluster-signing-duration=87600h", true), ("cluster-signing-duration=24h", false)]
    {
        let (settings, mut warnings) =
            (settings(&format!("--kube-controller-manager-arg={text}")), Vec::new());
        assert_eq!(ControllerManagerArgs::read(&settings, &mut warnings).is_ok(), is_accepted, "{text}");
        assert_eq!(warnings.len(), usize::from(is_accepted));
    }
}

#[test]
fn what_would_weaken_safety_is_refused_unless_it_is_so_anyway() {
    for (component, text, expected) in [
        (&APISERVER, "--Authorization_Policy_File=hunter2", "refused"),
        (&APISERVER, "client-ca-file hunter2", "refused"),
        (&APISERVER, "client-ca-file=", "silent"),
        (&APISERVER, "audit-webhok-config-file=hunter2", "refused"),
        (&APISERVER, "allow-privileged", "silent"),
        (&APISERVER, "allow-privileged=0", "refused"),
        (&APISERVER, "profiling=False", "silent"),
        (&APISERVER, "profiling=true", "warned"),
        (&APISERVER, "feature-gates=A=true", "warned"),
        (&APISERVER, "feature-gates=WatchList=false", "warned"),
        (&APISERVER, "feature-gates+=A=true,ProcMountType=false", "refused"),
        (&CONTROLLER_MANAGER, "use-service-account-credentials=true", "silent"),
        (&APISERVER, "encrytion-provider-config=hunter2", "refused"),
        (&APISERVER, "insecure-bind-address=hunter2", "warned"),
        (&CONTROLLER_MANAGER, "cert-dir=hunter2", "warned"),
        (&CONTROLLER_MANAGER, "cluster-signing-kubelet-client-key-file=hunter2", "refused"),
        (&SCHEDULER, "config=hunter2", "warned"),
        (&SCHEDULER, "profiling=false", "silent"),
    ] {
        assert_eq!(verdict(component, text), expected, "{text}");
    }
}

#[test]
fn the_kubelet_gets_its_port_settings_and_refuses_what_it_cannot_keep() {
    let dir = tempfile::tempdir().unwrap();
    let read = |text: &str| {
        KubeletArgs::read(&settings(&format!("--kubelet-arg={text}")), dir.path(), &mut Vec::new())
    };
    let transport = |text| read(text).unwrap().transport();
    assert_eq!(transport("streaming-connection-idle-timeout=5m").streaming_idle_timeout.as_secs(), 300);
    assert_eq!(transport("tls-min-version=VersionTLS13").tls_versions.len(), 1);
    assert_eq!(transport("tls-cipher-suites=TLS_AES_128_GCM_SHA256").tls_versions.len(), 1);
    let chacha = transport("tls-cipher-suites=TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305");
    assert_eq!((chacha.tls_versions.len(), chacha.tls12_cipher_suites.len()), (2, 1));
    for wrong in
        ["tls-min-version=1.3", "tls-cipher-suites=NONE", "enable-debugging-handlers=false", "pod_max_pids=9"]
    {
        assert!(read(wrong).is_err(), "{wrong}");
    }
}
