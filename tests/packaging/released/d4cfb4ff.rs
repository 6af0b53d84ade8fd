//! The public items that release d4cfb4ff added, in the product's crates that this package depends on.

use skiff_addons::dns::{ClusterIps as _, run_node_hosts as _};
use skiff_addons::images::{ALL as _, COREDNS as _, HELM as _, TRAEFIK as _, in_registry as _};
use skiff_addons::servicelb::ServiceLb as _;
use skiff_addons::{AddOns as _, Packaged as _, USER as _};
use skiff_agent::{
    ClusterSettings as _, NetworkSettings as _, NodeSettings as _, follow_servers_as as _,
    learn_settings as _,
};
use skiff_apimachinery::document::Node as _;
use skiff_apimachinery::duration::{DurationError as _, parse as _};
use skiff_apimachinery::field::{Error as _, ErrorList as _, ErrorType as _, Path as _};
use skiff_apimachinery::json::parse as _;
use skiff_apimachinery::limits::{
    BYTES as _, CAUSE_BYTES as _, CAUSES as _, CEL_CHARACTERS as _, CEL_COST as _, CEL_DEPTH as _,
    DEPTH as _, ENVELOPE_DEPTH as _, FIELD_ERRORS as _, FILE_BYTES as _, FILE_VALUES as _,
    LARGE_PATTERN_BYTES as _, LimitError as _, MESSAGE_BYTES as _, Meter as _, PATCH_OPERATIONS as _,
    PATCH_STEPS as _, PATTERN_BYTES as _, QUOTE_BYTES as _, SCHEMA_PATTERN_BYTES as _, SELECTOR_BYTES as _,
    SELECTOR_REQUIREMENTS as _, VALIDATION_STEPS as _, VALUES as _, check as _, quoted as _, steps as _,
    truncated as _,
};
use skiff_apimachinery::quantity::{Quantity as _, QuantityError as _};
use skiff_apimachinery::selector::SelectorError as _;
use skiff_apimachinery::selector::fields::{Term as _, parse as _};
use skiff_apimachinery::selector::labels::{Operator as _, Requirement as _, parse as _};
use skiff_apimachinery::text::{EncodingError as _, decode as _, read as _, with_line_feeds as _};
use skiff_apimachinery::validation::{
    IpNet as _, c_identifier as _, cidr_warnings as _, config_map_key as _, dns1035_label as _,
    dns1123_label as _, dns1123_subdomain as _, dns1123_subdomain_with_underscore as _,
    http_header_name as _, in_range as _, ip_warnings as _, label_value as _, parse_cidr_sloppy as _,
    parse_ip_sloppy as _, path_segment_name as _, percent as _, port_name as _, port_number as _,
    qualified_name as _, regex_error as _, relaxed_env_var_name as _, unix_id as _, validate_cidr as _,
    validate_domain_prefixed_key as _, validate_domain_prefixed_path as _,
    validate_fully_qualified_domain_name as _, validate_fully_qualified_name as _,
    validate_interface_address as _, validate_ip as _, validate_legacy_cidr as _, validate_legacy_ip as _,
    wildcard_dns1123_subdomain as _,
};
use skiff_apimachinery::yaml::{Read as _, YamlError as _, parse as _, parse_all as _, parse_with as _};
use skiff_apiserver::Config as _;
use skiff_apiserver::admission::{
    AdmissionConfig as _, AdmissionConfigError as _, Attributes as _, ConnectAttributes as _,
    MutableAttributes as _, check_pod_security as _, protection_finalizer as _,
};
use skiff_apiserver::auth::kubeconfig::{RestConfig as _, load as _};
use skiff_apiserver::auth::{
    AuthenticationConfig as _, AuthenticationConfigError as _, AuthorizerAttributes as _, PolicyRule as _,
    X509Identity as _,
};
use skiff_apiserver::cache::{CacheWatcher as _, WatchBatch as _};
use skiff_apiserver::egress::{
    Connection as _, EgressSelectorMode as _, Io as _, KubeletCredentials as _, NodeDialer as _,
};
use skiff_apiserver::engine::{RequestContext as _, ResourceVersionMatch as _};
use skiff_apiserver::lister::{Listers as _, Mutator as _, WriteClient as _};
use skiff_apiserver::request::{RequestContext as _, Target as _, User as _};
use skiff_apiserver::resource::columns::{
    API_SERVICE as _, ATTACHMENT as _, BINDING as _, BUDGET as _, CLAIM as _, COMPONENT_STATUS as _,
    CONFIG_MAP as _, CRON_JOB as _, CSI_CAPACITY as _, CSI_DRIVER as _, CSI_NODE as _, DAEMON_SET as _,
    DEPLOYMENT as _, DEVICE_CLAIM as _, DEVICE_SLICE as _, ENDPOINTS as _, EVENT as _, FLOW as _,
    INGRESS as _, INGRESS_CLASS as _, IP_ADDRESS as _, JOB as _, LEASE as _, LEVEL as _,
    MUTATING_POLICY as _, NAMESPACE as _, NETWORK_POLICY as _, NODE as _, POD as _, POD_TEMPLATE as _,
    POLICY_BINDING as _, PRIORITY as _, PrinterColumn as _, QUOTA as _, REPLICAS as _, REVISION as _,
    RUNTIME as _, SCALE as _, SCALER as _, SECRET as _, SERVICE as _, SERVICE_ACCOUNT as _,
    SERVICE_CIDR as _, SIGNING_REQUEST as _, SLICE as _, STATEFUL_SET as _, STORAGE_CLASS as _,
    VALIDATING_POLICY as _, VOLUME as _, VOLUME_CLASS as _, WEBHOOKS as _,
};
use skiff_apiserver::resource::{Connector as _, SubresourceKind as _};
use skiff_apiserver::rest::{Item as _, Predicate as _, Storage as _, TableColumn as _};
use skiff_apiserver::server::Config as _;
use skiff_apiserver::storage::{
    ContinueToken as _, EncryptionConfig as _, EncryptionConfigError as _, decode as _,
};
use skiff_backup::place::Backend as _;
use skiff_benches::cluster::{Error as _, Options as _, Results as _, Target as _, measure as _};
use skiff_cgroups::mountinfo::{Mount as _, read as _, read_of as _};
use skiff_cgroups::{
    Cgroups as _, Driver as _, Error as _, Limits as _, QUOTA_PERIOD as _, Qos as _, Usage as _, quota as _,
    shares as _,
};
use skiff_console::Progress as _;
use skiff_console::table::{Column as _, aligned as _, bordered as _, cells as _, key_values as _, row as _};
use skiff_containerd::{
    CNI_PLUGINS_NAME as _, Config as _, Containerd as _, Error as _, ImageFailures as _, ImportError as _,
    RegistriesError as _, cni_bin_dir as _, find_program as _, required_programs as _,
};
use skiff_control_plane::bootstrap::ca_rotation::{
    Followed as _, Mover as _, NodeKind as _, SyncStatus as _, drop_old as _, follow as _, has_moved as _,
    has_rotated as _, note_moved as _, record_rotated as _, replace as _, sync as _,
};
use skiff_control_plane::bootstrap::{
    BootstrapConfig as _, BootstrapData as _, BootstrapError as _, K3S_DATASTORE as _, authorities as _,
    initial_records as _, is_k3s as _, reconcile as _,
};
use skiff_control_plane::cluster_history::{
    ClusterHistory as _, Lineage as _, ROUTE as _, ask as _, fetch as _, record as _, settle as _,
};
use skiff_control_plane::etcd::etcdctl::write as _;
use skiff_control_plane::etcd::member::{
    CLIENT_PORT as _, EtcdMember as _, METRICS_PORT as _, PEER_PORT as _, generate_name as _,
    initial_cluster as _, name as _, peer_url as _,
};
use skiff_control_plane::etcd::remote::{
    JoinOptions as _, RemoteDatastore as _, check_never_remote as _, join as _,
};
use skiff_control_plane::fallback_address::{
    RequiredAddress as _, check_loopback as _, check_members as _, choose as _, wait_for as _,
    wait_until_superseded as _,
};
use skiff_control_plane::join::attempt::{
    discard_unfinished as _, fetch_cas as _, mark_joined as _, mark_joining as _, run as _, unfinished as _,
};
use skiff_control_plane::join::have_common_ca as _;
use skiff_control_plane::join::learners::StallDetector as _;
use skiff_control_plane::k3s_datastore::{
    check_data_dir as _, check_state_db as _, copy_sqlite as _, refuse_database as _, refuse_sqlite as _,
};
use skiff_control_plane::kubeconfig::{
    CopyOptions as _, KubeconfigOptions as _, keep_updated as _, keep_updated_with as _, write as _,
    write_with as _,
};
use skiff_control_plane::lineage as _;
use skiff_control_plane::maintenance::{
    ApiServerKeys as _, release_node_names as _, renew_certificates as _, run_snapshots as _,
    stop_after_nodes as _, sync_secrets as _,
};
use skiff_control_plane::node_address::{
    for_cluster as _, node_name as _, of_interface as _, of_other_family as _, own_address as _,
    own_ipv6_address as _, with_node_id as _,
};
use skiff_control_plane::node_roles::NodeRoles as _;
use skiff_control_plane::pki::{
    CaRotation as _, CertificateAuthority as _, CertificateFile as _, CertificateInfo as _,
    ExpiryMonitor as _, PemKeyPair as _,
};
use skiff_control_plane::replacement::{
    Error as _, Probe as _, check as _, leave as _, unless_replaced as _,
};
use skiff_control_plane::reset::drill::{Comparison as _, Drill as _, data_dir as _};
use skiff_control_plane::reset::{
    CreateMember as _, NEWEST as _, PreparedReset as _, Reset as _, ResetOptions as _, ResetReport as _,
    Restore as _, SnapshotChain as _, Source as _, Until as _, before_start as _, prepare as _,
    staging_dir as _,
};
use skiff_control_plane::snapshots::{
    IncompleteS3Url as _, Response as _, S3Url as _, SnapshotError as _, SnapshotManager as _,
    SnapshotStorage as _, TimeZone as _, UnknownTimeZone as _, inherited_retention as _, list_offline as _,
    repository_of as _,
};
use skiff_control_plane::startup::{
    QUORUM_ADVICE as _, bootstrap as _, bootstrap_advising as _, ensure_certificates as _,
    record_cluster_id as _, register as _, update_peer_url as _, warn_replaced as _,
};
use skiff_control_plane::supervisor::status::{
    Description as _, Peer as _, ROUTE as _, ServerStatus as _, Validity as _,
};
use skiff_control_plane::supervisor::{
    CaRotationRequest as _, HttpError as _, KnownServers as _, TokenRotationRequest as _,
    k3s_node_password as _,
};
use skiff_control_plane::token::bootstrap::TokenSpec as _;
use skiff_control_plane::token::{password_of as _, saved as _};
use skiff_controllers::{ClusterCidrs as _, HpaConfig as _, MetricsClient as _};
use skiff_cri::labels::{CONTAINER_NAME as _, POD_NAME as _, POD_NAMESPACE as _, POD_UID as _};
use skiff_cri::{Cri as _, EndpointError as _, Error as _, Events as _, Result as _, socket_path as _};
use skiff_dns::{
    CONFIG_MAP as _, CONFIG_MAP_NAMESPACE as _, Config as _, InvalidDomain as _, Sources as _, remove as _,
    run as _, serve as _,
};
use skiff_helm::{Options as _, crds_served as _, run as _};
use skiff_kine_api::compactor::{AutoCompaction as _, run as _};
use skiff_kine_api::pass_through as _;
use skiff_kube::cache::{
    Cached as _, ControllerRef as _, Lister as _, RawEvent as _, RawObject as _, WatchCache as _,
    WatchEvent as _,
};
use skiff_kube::conditions::{Condition as _, find as _, is_true as _, remove as _, set as _};
use skiff_kube::controller::{
    Controller as _, RateLimit as _, ReconcileContext as _, ReconcileResult as _, Watch as _,
    delete_options as _, run as _, run_limited as _,
};
use skiff_kube::crd::install as _;
use skiff_kube::downward::{DownwardError as _, field as _, quote as _, resource_field as _};
use skiff_kube::dynamic::ApiResource as _;
use skiff_kube::events::Recorder as _;
use skiff_kube::informer::{Change as _, Informer as _};
use skiff_kube::labels::{Selector as _, format as _};
use skiff_kube::leaderelection::LeaderElector as _;
use skiff_kube::metadata::{
    Metadata as _, MetadataEvent as _, MetadataWatch as _, PartialObjectMetadata as _,
};
use skiff_kube::object_cache::{ObjectCache as _, Subscription as _};
use skiff_kube::ownership::{controller_of as _, controller_ref as _};
use skiff_kube::pod::{
    Qos as _, containers as _, is_sidecar as _, is_terminal as _, limits as _, qos as _, requests as _,
    spec as _,
};
use skiff_kube::quantity::{
    add as _, from_bytes as _, from_milli as _, from_nanos as _, is_valid as _, milli_value as _, nanos as _,
    raise as _, value as _,
};
use skiff_kube::recovery::{Panicked as _, recover as _, recover_sync as _, supervise as _};
use skiff_kube::scheduling::nodeaffinity::{
    NodeLabels as _, RequiredNodeAffinity as _, preferred_score as _, term_matches as _,
};
use skiff_kube::scheduling::taints::{
    NO_EXECUTE as _, NO_SCHEDULE as _, PREFER_NO_SCHEDULE as _, first_untolerated as _, same_taint as _,
    taint as _, tolerates as _,
};
use skiff_kube::shared_informer::{Changes as _, SharedInformer as _, Subscription as _};
use skiff_kube::storage::{
    BETA_STORAGE_CLASS as _, BETA_STORAGE_PROVISIONER as _, BIND_COMPLETED as _, BOUND_BY_CONTROLLER as _,
    DEFAULT_CLASS_ANNOTATIONS as _, IS_DEFAULT_CLASS as _, NO_PROVISIONER as _, PROVISIONED_BY as _,
    SELECTED_NODE as _, STORAGE_PROVISIONER as _, capacity_bytes as _, claim_class as _, claim_name as _,
    is_bound_to_claim as _, is_default_class as _, is_for_pod as _, requested_bytes as _, storage_bytes as _,
    volume_class as _, waits_for_first_consumer as _,
};
use skiff_kube::workqueue::{Item as _, Queue as _, WorkQueue as _};
use skiff_kube::{
    Api as _, Backoff as _, ByteStream as _, ByteString as _, Cached as _, Client as _,
    ClusterResourceScope as _, Error as _, HasStatus as _, HttpsClient as _, IntOrString as _,
    KubeletClient as _, List as _, Lister as _, Loopback as _, LoopbackServer as _, Metadata as _,
    Method as _, NamespaceResourceScope as _, Object as _, ObjectKey as _, Patch as _, Quantity as _,
    Request as _, Resource as _, ResourceList as _, Selector as _, Task as _, TlsSource as _,
    WatchEvent as _, Written as _, api as _, apiextensions_apiserver as _, core as _, decode as _,
    escape as _, is_zero_time as _, jiff as _, kube_aggregator as _, meta as _, now as _, now_seconds as _,
    repair as _, time as _,
};
use skiff_kubelet::{
    Config as _, ConfigError as _, FlagEffect as _, Kubelet as _, KubeletError as _, NetworkHook as _,
    Signal as _, Start as _, Threshold as _, VERSION as _, check_root as _, service_variables as _,
};
use skiff_kubelet_server::virtual_kubelet::{
    PodRequest as _, PodResponse as _, Provider as _, Subresource as _, Upgraded as _, serve as _,
};
use skiff_kubelet_server::{
    Host as _, Options as _, Transport as _, serve as _, serve_with as _, serve_with_local_path as _,
    tail as _,
};
use skiff_local_path::Volumes as _;
use skiff_local_path::api::{
    InvalidPath as _, MAX_NAME as _, Operation as _, ROUTE as _, Request as _, Response as _,
    clean_base as _, clean_directory as _,
};
use skiff_local_path_provisioner::{COMPONENT as _, LocalPath as _, manifest as _};
use skiff_metrics_server::{
    GROUP as _, Metrics as _, MetricsServer as _, NodeMetrics as _, PodMetrics as _, Predicate as _,
    Read as _, VERSION as _, manifests as _,
};
use skiff_nested::Error as _;
use skiff_nested::api::{
    Addon as _, Cluster as _, ClusterSpec as _, ClusterStatus as _, CredentialSource as _, CustomCas as _,
    Expose as _, IngressConfig as _, Invalid as _, Level as _, Mode as _, OffByDefault as _,
    OnByDefault as _, Persistence as _, PersistenceType as _, Phase as _, PolicySpec as _, PolicyStatus as _,
    Ports as _, READY as _, SPEC_WARNING as _, SecretMount as _, SyncConfig as _, VirtualClusterPolicy as _,
};
use skiff_nested::controller::{Options as _, run as _, validate as _};
use skiff_nested::credentials::{Authorities as _, SOURCES as _, User as _};
use skiff_nested::endpoint::Endpoint as _;
use skiff_nested::entrypoint::{Options as _, run as _};
use skiff_nested::kubelet::{PodSecurityCheck as _, Settings as _, run as _};
use skiff_nested::names::{
    CLUSTER_LABEL as _, KEEP_DATA as _, MAX_NAME as _, POLICY_LABEL as _, TOKEN_KEY as _, of as _,
    secret_labels as _,
};
use skiff_nested::rest::RestClient as _;
use skiff_net::endpoint::{Endpoint as _, Scheme as _};
use skiff_net::process::{
    DirLock as _, Signals as _, Workers as _, build_runtime as _, connection_slots as _, join_all as _,
    lock_dir as _, lock_for_reading as _, notify as _, raise_open_files as _, shutdown_runtime as _,
};
use skiff_net::serve::{
    Access as _, ClientIdentity as _, ConnectionOptions as _, FastPath as _, Listener as _, Port as _,
    ResponseFuture as _, Serves as _, Stop as _, bind as _, bind_private as _, serve as _, serve_either as _,
};
use skiff_net::tls::{
    Accepted as _, Identity as _, KeyFiles as _, PeerClientTls as _, ServerTls as _, TlsOptions as _,
    accept as _, load_identity as _,
};
use skiff_network::flannel::{Settings as _, remove as _, run as _};
use skiff_network::{Config as _, Error as _, IpNet as _, PodNetwork as _};
use skiff_network_policy::{Config as _, Controller as _, Start as _, remove as _};
use skiff_preflight::node::{Error as _, Requirements as _, check as _};
use skiff_preflight::{ClusterCidr as _, KernelConfigError as _, Report as _, check_host as _};
use skiff_proxy::{
    Config as _, Conntrack as _, NodePortAddresses as _, Options as _, Sources as _, cleanup as _, run as _,
};
use skiff_raft::offline::refuse_etcd_data_dir as _;
use skiff_schema::apply::{managers_from_scale as _, managers_to_scale as _};
use skiff_schema::protobuf::{decode_stored as _, nullify_empty as _};
use skiff_schema::validate::format::{is_recognized as _, lookup as _};
use skiff_schema::validate::re2::{Error as _, translate as _};
use skiff_schema::validate::{Node as _, validate_list_types as _};
use skiff_servicelb::annotation::{KEY as _, MAX_SERVICES as _, entry as _, key_of as _, parse as _};
use skiff_servicelb::{ServiceLb as _, wants_load_balancer as _};
use skiff_sql::endpoint::Environment as _;
use skiff_stats::{
    ContainerStats as _, CpuStats as _, Error as _, Filesystem as _, FsStats as _, InterfaceStats as _,
    Level as _, Machine as _, MemoryStats as _, Meter as _, NetworkStats as _, NodeResources as _,
    NodeStats as _, PersistentVolumes as _, PodReference as _, PodStats as _, PodVolumeStats as _,
    ProcessStats as _, Provider as _, PvcReference as _, RlimitStats as _, RuntimeStats as _, Summary as _,
    SummaryWithVolumes as _, Tracked as _, VolumeStats as _, memory_capacity as _,
};
use skiff_store::failpoint::{Bug as _, is_planted as _};
use skiff_store::mvcc::ExportView as _;
use skiff_store::{SingleMemberCluster as _, api as _, error as _};
use skiff_store_tools::etcdutl::{
    Alarm as _, Check as _, CreateError as _, DefragProgress as _, Defragmented as _, DumpKeysOptions as _,
    DumpLogOptions as _, Error as _, Exported as _, HashKv as _, Input as _, LogFormat as _, Member as _,
    RaftStatus as _, ReadOptions as _, RestoreOptions as _, RestoredMember as _, ScratchDir as _,
    SnapshotStatus as _, Status as _, Verification as _, create_data_dir as _, defrag as _, dump_keys as _,
    dump_log as _, export as _, hashkv as _, lock_stopped_member as _, restore as _, snapshot_status as _,
    status as _, verify as _,
};
use skiff_store_tools::migrate::{
    Credentials as _, Error as _, EtcdAccess as _, Location as _, LocationError as _, Options as _,
    Report as _, ResolveEndpoints as _, migrate as _,
};
use skiff_takeover::manifests::UserFiles as _;
use skiff_takeover::{
    Cluster as _, Error as _, Replica as _, Report as _, Source as _, Survey as _, is_empty as _,
};
use skiff_telemetry::logging::{
    DEFAULT as _, JOURNAL as _, LogOptions as _, Rotated as _, Rotation as _, is_file as _, start as _,
};
use skiff_telemetry::otlp::{Exporter as _, Queue as _, Span as _, TracingOptions as _, start as _};
use skiff_telemetry::process_metrics::export as _;
use skiff_telemetry::profiling::{routes as _, start as _};
use skiff_tls::https::{
    BodyError as _, direct as _, external as _, read_body as _, root_cause as _, unpooled as _,
};
use skiff_tls::{
    AnyCertificate as _, ClientVerifier as _, Crls as _, FileError as _, HostCheck as _,
    RequestClientCert as _, Roots as _, ServerVerifier as _, read_certificates as _, read_identity as _,
    read_private_key as _,
};
use skiff_token::wire::{CONFIG as _, NODE_CLAIM as _};
use skiff_traefik::{CHART as _, CRD_CHART as _, Chart as _, manifest as _};
