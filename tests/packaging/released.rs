//! The public items of the crates of release 703ce04, at the paths that it gave them. This does not compile where one
//! was moved or renamed without a re-export.
#![allow(unused_imports)]

mod d4cfb4ff;

use skiff_agent::balancer::{
    Balancer as _, BalancerHandle as _, BalancerOptions as _, BalancerStatus as _, Health as _, Report as _,
    ServerStatus as _,
};
use skiff_agent::join::{
    CertificateStatus as _, Identity as _, JoinError as _, JoinOptions as _, Kind as _, Node as _,
    TlsSource as _, node_id as _, node_password as _,
};
use skiff_agent::tunnels::{
    LinkState as _, LinkStatus as _, NodePolicy as _, Ports as _, Rule as _, Tunnels as _,
    TunnelsOptions as _,
};
use skiff_agent::{AddressError as _, ServerAddress as _, follow_servers as _};
use skiff_apiserver::admission::{
    Admission as _, Attempt as _, Classes as _, DefaultTolerationSeconds as _, Escalation as _,
    LimitRanger as _, NamespaceLifecycle as _, NodeRestriction as _, Operation as _, PodSecurity as _,
    Policies as _, Priority as _, ResourceQuota as _, ServiceAccount as _, SigningRequests as _,
    Webhooks as _,
};
use skiff_apiserver::audit::Audit as _;
use skiff_apiserver::auth::bootstrap::{BootstrapToken as _, KIND as _, NAMESPACE as _, end as _};
use skiff_apiserver::auth::{
    Authenticator as _, Authorizer as _, Bound as _, Certified as _, Question as _, Rule as _,
    ServiceKeys as _, TokenRequest as _, Tokens as _, User as _,
};
use skiff_apiserver::cache::{Cache as _, Caches as _, Change as _, Followed as _, Follower as _};
use skiff_apiserver::client::Client as _;
use skiff_apiserver::engine::{
    Change as _, DeleteOptions as _, Deleted as _, Engine as _, FOREGROUND as _, ListQuery as _, Listed as _,
    Network as _, ORPHAN as _, Propagation as _, Ranges as _, Target as _, Version as _, Writer as _,
    served as _, stored as _,
};
use skiff_apiserver::error::{Cause as _, Error as _, Result as _};
use skiff_apiserver::object::{
    at as _, essence as _, finalizers as _, flag as _, metadata as _, now as _, ordered as _, set as _,
    text as _, time as _, timestamp as _,
};
use skiff_apiserver::ownership::{Graph as _, Node as _, Owned as _, Ownership as _, Uid as _};
use skiff_apiserver::quota::{Usage as _, concerns as _, of as _, read as _, write as _};
use skiff_apiserver::resource::columns::{AGE as _, CREATED as _, Cell as _, Column as _, Path as _};
use skiff_apiserver::resource::strategy::{
    ADDRESS as _, API_SERVICE as _, CLAIM as _, CONFIG_MAP as _, CRON_JOB as _, Conversion as _,
    DEFINITION as _, EVENT as _, FLOW_SCHEMA as _, INGRESS_CLASS as _, JOB as _, NAMESPACE as _, Names as _,
    POD as _, PRIORITY_CLASS as _, PRIORITY_LEVEL as _, RBAC as _, REGARDING_EVENT as _,
    REPLICATION_CONTROLLER as _, REVISION as _, RUNTIME_CLASS as _, SCALER as _, SCALER_V1 as _, SECRET as _,
    SERVICE as _, SIGNING_REQUEST as _, SLICE as _, SPEC_KEPT as _, STATEFUL_SET as _, STORAGE_CLASS as _,
    Strategy as _, VOLUME as _, WORKLOAD as _, apply_defaults as _,
};
use skiff_apiserver::resource::{
    ALL_VERBS as _, Cell as _, Column as _, Custom as _, Names as _, Part as _, Registry as _, Resource as _,
    Scale as _, SelectableField as _, Storage as _, Strategy as _, Subresource as _,
};
use skiff_apiserver::selector::{FieldSelector as _, LabelSelector as _, Selector as _};
use skiff_apiserver::server::{ApiServer as _, Options as _};
use skiff_apiserver::signing::{
    CLIENT as _, KUBELET_CLIENT as _, KUBELET_SERVING as _, LEGACY as _, Requested as _, is as _, pem as _,
};
use skiff_apiserver::storage::{
    Controller as _, Keys as _, Outcome as _, Page as _, Place as _, Storage as _, Stored as _,
};
use skiff_apiserver::{
    ApiServer as _, Client as _, FrontProxy as _, Network as _, Options as _, Ranges as _, SEATS as _,
};
use skiff_backup::envelope::{Compression as _, Key as _};
use skiff_backup::place::{
    Bucket as _, BucketConfig as _, Folder as _, Lookup as _, Place as _, Told as _, check_name as _,
};
use skiff_backup::{
    ByteStream as _, Change as _, Error as _, Failure as _, Info as _, Kind as _, Listing as _, Moment as _,
    Notes as _, Progress as _, Report as _, Repository as _, Result as _, Save as _, Saved as _, Silent as _,
    Target as _,
};
use skiff_benches::client::{Access as _, Address as _, Failure as _, Login as _};
use skiff_benches::cluster::{Cluster as _, Figure as _, Size as _, run as _};
use skiff_benches::compare::{
    Better as _, Compared as _, Comparison as _, Line as _, Measure as _, Options as _, Peer as _,
    Program as _, ROWS as _, Row as _, Spread as _, compare as _,
};
use skiff_benches::load::{
    Footprint as _, Gauged as _, Nodes as _, Operation as _, Pace as _, Plan as _, Workload as _, fill as _,
    run as _,
};
use skiff_benches::report::{Figures as _, Latency as _, Machine as _, Moment as _, Report as _, Run as _};
use skiff_benches::{
    Access as _, Address as _, Gauged as _, Login as _, Nodes as _, Pace as _, Plan as _, Workload as _,
    run as _,
};
use skiff_control_plane::bootstrap::authorities::{
    Followed as _, Mover as _, drop_old as _, follow as _, has_moved as _, note_moved as _, replace as _,
};
use skiff_control_plane::bootstrap::bundle::Bundle as _;
use skiff_control_plane::bootstrap::seal::{
    OpenError as _, SealKey as _, open as _, open_with as _, seal as _, seal_with as _,
};
use skiff_control_plane::bootstrap::{
    Bundle as _, EstablishError as _, Established as _, Given as _, Recovered as _, establish as _,
    is_ours as _, recover as _, rotate as _,
};
use skiff_control_plane::files::{
    MAX_BYTES as _, folder_of as _, make_dir as _, read as _, read_line as _, write as _, write_together as _,
};
use skiff_control_plane::join::client::{
    CallError as _, Client as _, Reply as _, ServerUrl as _, authorities as _,
};
use skiff_control_plane::join::critical::{Difference as _, Settings as _};
use skiff_control_plane::join::learners::{Watch as _, run as _};
use skiff_control_plane::join::{
    CallError as _, Client as _, Join as _, JoinError as _, Joined as _, ServerUrl as _,
    check_node_name as _, check_same_cluster as _, fetch_bundle as _, join as _, members as _,
    share_one as _, trusted as _,
};
use skiff_control_plane::layout::Layout as _;
use skiff_control_plane::lineage::{Lineage as _, ROUTE as _, ask as _, settle as _};
use skiff_control_plane::pki::{
    Authority as _, Ca as _, Checked as _, DAY as _, Expiry as _, Facts as _, Files as _, LEAVES as _,
    LIFETIME as _, Leaf as _, MAX_LIFETIME as _, MIN_LIFETIME as _, Names as _, NodeCertificate as _,
    Pki as _, SERVICE_KEY as _, ServiceKeys as _, Succession as _, shared_files as _,
};
use skiff_control_plane::records::{Change as _, Record as _, Records as _};
use skiff_control_plane::snapshots::{
    Done as _, FileList as _, Keeper as _, Metadata as _, Operation as _, Places as _, Problem as _,
    Request as _, S3 as _, Schedule as _, Settings as _, SnapshotFile as _, Spec as _, Status as _,
    look as _,
};
use skiff_control_plane::supervisor::{
    ClientCertificate as _, Config as _, EncryptAgain as _, EncryptionChange as _, EncryptionStatus as _,
    JoinedMember as _, Line as _, Member as _, MemberReply as _, MemberRequest as _, NodeEntry as _,
    Refusal as _, Replacement as _, Role as _, Rotation as _, Supervisor as _, announce as _,
    known_servers as _, write_files as _,
};
use skiff_control_plane::token::bootstrap::{
    BootstrapToken as _, DEFAULT_GROUP as _, DEFAULT_TTL as _, USAGES as _, Wanted as _, create as _,
    delete as _, list as _, sweep as _,
};
use skiff_control_plane::token::encryption::{Encryption as _, Key as _, Stage as _, Step as _};
use skiff_control_plane::token::random::{bootstrap_token as _, bytes as _, hex as _, password as _};
use skiff_control_plane::token::secrets::{
    Denied as _, KEY as _, Right as _, Secrets as _, SharedSecrets as _,
};
use skiff_control_plane::token::{
    BootstrapToken as _, Encryption as _, NODE_USER as _, SERVER_USER as _, Secrets as _, SharedSecrets as _,
    full as _, full_bootstrap as _,
};
use skiff_control_plane::tunnels::{
    Admission as _, AdmitError as _, DialError as _, Node as _, NodeStatus as _, NodeTunnels as _,
};
use skiff_controllers::{
    AddOns as _, Authority as _, Component as _, Figures as _, Manager as _, PodNetworks as _, Signer as _,
};
use skiff_expressions::{
    Ask as _, Authority as _, Authorizer as _, Budget as _, Cidr as _, Expression as _, Fault as _, Key as _,
    Rules as _, Scope as _, Text as _, Url as _, Value as _, Violation as _, parse_span as _,
};
use skiff_kine_api::pass_through::{
    Endpoint as _, Options as _, TlsSource as _, is_unserved as _, router as _,
};
use skiff_kine_api::{
    ApiConfig as _, Direct as _, ETCD_VERSION as _, JwtKeys as _, JwtOptions as _, PeerIdentity as _,
    Span as _, Spans as _, TokenKind as _, Tracing as _, metrics_router as _, router as _, served as _,
    services as _, to_status as _,
};
use skiff_raft::clock::{Clock as _, SystemClock as _};
use skiff_raft::codec::{
    KIND_BLANK as _, KIND_COMMANDS as _, KIND_MEMBERSHIP as _, decode_entry as _, decode_log_id as _,
    decode_membership as _, decode_payload as _, decode_position as _, decode_snapshot_meta as _,
    decode_vote as _, encode_log_id as _, encode_membership as _, encode_payload as _, encode_position as _,
    encode_snapshot_meta as _, encode_vote as _,
};
use skiff_raft::disk::{
    Disk as _, DiskFile as _, Fault as _, ReadOnlyDisk as _, RealDisk as _, SECTOR_BYTES as _, SimDisk as _,
};
use skiff_raft::host::SimHost as _;
use skiff_raft::identity::{cluster_id as _, initial_members as _, member_id as _};
use skiff_raft::lessor::{
    CHECKPOINT_BATCH as _, CHECKPOINT_INTERVAL as _, Lessor as _, REVOKES_PER_SECOND as _, Renewal as _,
};
use skiff_raft::log_store::LogStore as _;
use skiff_raft::metadata::Metadata as _;
use skiff_raft::metrics::{METRICS as _, Metrics as _, Tally as _};
use skiff_raft::node::{End as _, InitialState as _, Node as _, NodeConfig as _, Parts as _};
use skiff_raft::offline::{MemberFiles as _, MemberState as _, Restored as _, dumped as _, restore as _};
use skiff_raft::peer::{
    CallError as _, PeerClient as _, PeerHandler as _, Reply as _, Request as _, TransferLeaderRequest as _,
    TransferLeaderResponse as _,
};
use skiff_raft::responder::Callback as _;
use skiff_raft::runtime::Runtime as _;
use skiff_raft::snapshot::{SnapshotDir as _, WeakSnapshotDir as _};
use skiff_raft::state::{
    Applier as _, EngineFactory as _, Observer as _, Replacing as _, Shared as _, SnapshotBuilder as _,
    StateDir as _, StateMachine as _,
};
use skiff_raft::transport::identity::{
    Identity as _, PROTOCOL_VERSION as _, Refusal as _, RefusalKind as _, RefusalLog as _,
};
use skiff_raft::transport::{
    Fault as _, Faults as _, InvalidPeerUrl as _, PeerNetwork as _, PeerTls as _, PeerUrl as _, Refused as _,
    SERVER_CONNECTION_WINDOW as _, SERVER_STREAM_WINDOW as _, Transport as _, TransportConfig as _,
    TransportOptions as _, pb as _, router as _,
};
use skiff_raft::types::{
    CommittedLeaderId as _, Entry as _, LogId as _, MemberNode as _, Membership as _, Outcome as _,
    Payload as _, Proposal as _, Snapshot as _, SnapshotMeta as _, StoredMembership as _, TypeConfig as _,
    Vote as _, log_id as _,
};
use skiff_raft::wal::{
    Done as _, Error as _, Health as _, LogEntry as _, LogId as _, LogImage as _, ReadPlan as _, Wal as _,
    WalOptions as _,
};
use skiff_raft::watch::{Ordered as _, Receiver as _, RecvError as _, Ref as _, Sender as _};
use skiff_raft::{InitialState as _, Node as _, NodeConfig as _, Parts as _, pb as _};
use skiff_remote::{Login as _, Options as _, RemoteStore as _};
use skiff_schema::apply::{
    ApplyError as _, Conflict as _, FieldSet as _, Writer as _, apply as _, merged as _, track as _,
};
use skiff_schema::decode::{DecodeError as _, Document as _, FieldValidation as _, Syntax as _, decode as _};
use skiff_schema::openapi::{Resource as _, binary as _, v2 as _, v3 as _};
use skiff_schema::patch::{PatchError as _, json as _, merge as _, strategic as _};
use skiff_schema::protobuf::{ProtobufError as _, decode as _, encode as _, gvk as _, watch_frame as _};
use skiff_schema::validate::{Elements as _, Invalid as _, Problem as _, Rules as _};
use skiff_schema::{
    Either as _, Field as _, FieldValidation as _, Gvk as _, List as _, ListKind as _, Map as _, Object as _,
    ObjectRef as _, Presence as _, Quantity as _, QuantityError as _, Scalar as _, Schema as _,
    SchemaError as _, Schemas as _, Strategy as _, Type as _, decode as _,
};
use skiff_sql::config::SqlConfig as _;
use skiff_sql::db::{
    Database as _, DbError as _, DbErrorKind as _, Dialect as _, DialectKind as _, Listener as _,
    PoolOptions as _, Row as _, Session as _, Value as _, connect as _,
};
use skiff_sql::endpoint::{
    DEFAULT_DATABASE as _, Endpoint as _, EndpointError as _, EtcdEndpoint as _, MysqlAddress as _,
    MysqlEndpoint as _, MysqlTls as _, PostgresEndpoint as _, PostgresHost as _, PostgresTarget as _,
    PostgresTls as _, Secret as _, SqliteEndpoint as _, Synchronous as _, TlsFiles as _,
};
use skiff_sql::transfer::{Import as _, Reader as _, Replacement as _};
use skiff_sql::{SqlConfig as _, SqlStore as _};
use skiff_store::api::{
    By as _, Cluster as _, EncodedRange as _, Pieces as _, RangeStream as _, Read as _, ReadReply as _,
    SnapshotFormat as _, SnapshotSpec as _, SnapshotStream as _, Status as _, Store as _, Vitals as _,
    Write as _, WriteReply as _, pieces as _,
};
use skiff_store::auth::{
    Access as _, AuthState as _, Caller as _, Changed as _, Credentials as _, FIRST_REVISION as _,
    LeaseKeys as _, Permit as _, ROOT as _, Ranges as _, Row as _, SimpleTokens as _, TokenChange as _,
    User as _,
};
use skiff_store::bbolt::{
    Bucket as _, BucketWriter as _, Cursor as _, Database as _, Item as _, Layout as _, Value as _,
    Writer as _,
};
use skiff_store::clock::{Clock as _, ManualClock as _, SystemClock as _};
use skiff_store::conformance::auth::{
    leases as _, old_revision as _, permissions as _, tokens as _, users as _,
};
use skiff_store::conformance::fuzz::mutated as _;
use skiff_store::conformance::history::{
    compaction as _, compaction_frees as _, compaction_of_everything as _, old_revisions as _,
};
use skiff_store::conformance::kv::{
    binary_keys as _, concurrent_writes as _, delete_range as _, empty_store as _, put_ignore as _,
    put_prev_kv as _, versions as _,
};
use skiff_store::conformance::lease::{
    attachment as _, expiry as _, grants as _, keep_alive as _, revokes as _, time_left as _, unknown as _,
};
use skiff_store::conformance::maintenance::{
    defragment as _, hash_kv as _, hash_kv_compacted as _, no_space as _, status as _,
};
use skiff_store::conformance::range::{
    bounds as _, limit_and_count as _, revision_filters as _, sorts as _, streamed as _, streamed_state as _,
};
use skiff_store::conformance::snapshot::{increments as _, several as _, whole as _};
use skiff_store::conformance::support::{
    DEADLINE as _, assert_error as _, compact as _, compare as _, delete as _, delete_request as _,
    describe as _, everything as _, get as _, grant as _, keys as _, lease_keys as _, next_described as _,
    next_events as _, next_item as _, op as _, op_delete as _, op_get as _, op_put as _, put as _,
    put_leased as _, put_request as _, range_at as _, range_request as _, revision as _, text as _,
    time_to_live as _, txn_of as _, until as _, until_progress as _, watch_all as _, watch_spec as _,
};
use skiff_store::conformance::txn::{
    branches as _, compares as _, failures_change_nothing as _, nested as _, one_revision as _,
    options_inside as _, race_to_create as _, range_compares as _,
};
use skiff_store::conformance::watch::{
    atomic as _, contents as _, deletion_at_the_compacted_revision as _, filters as _, from_compacted as _,
    from_now as _, from_the_future as _, from_the_past as _, ranges as _, slow_consumer as _,
    under_load as _, whole_revisions as _,
};
use skiff_store::conformance::{Make as _, Subject as _, run_all as _};
use skiff_store::engine::mem::MemEngine as _;
use skiff_store::engine::rocks::{RocksEngine as _, RocksOptions as _, mirror as _};
use skiff_store::engine::{
    Batch as _, Cf as _, Cursor as _, Engine as _, EngineSize as _, Op as _, Snapshot as _,
};
use skiff_store::error::{Code as _, Error as _, Result as _};
use skiff_store::etcd_snapshot::{
    Checksum as _, ENDED_LEASE_TTL as _, EtcdSnapshot as _, Summary as _, Written as _, fill_chain as _,
    unpack as _, write as _,
};
use skiff_store::failpoint::{Point as _, configure as _, reach as _};
use skiff_store::index::{Builder as _, Cursor as _, OutOfOrder as _, Range as _, Tree as _};
use skiff_store::local::{LocalConfig as _, LocalStore as _};
use skiff_store::metrics::register as _;
use skiff_store::mvcc::compare::{holds as _, needs_value as _};
use skiff_store::mvcc::{
    Audit as _, Change as _, Chronicle as _, Digest as _, Entry as _, EntryOutcome as _, Export as _,
    FORMAT as _, Filler as _, IndexFile as _, KeyRange as _, LeaseChange as _, MAX_LEASE_TTL as _, Mvcc as _,
    MvccConfig as _, Prepared as _, Rebase as _, SmallRow as _, Unreadable as _, Version as _, audit as _,
    each_live as _, rebase as _, stored_format as _,
};
use skiff_store::native_snapshot::{is_native as _, unpack as _};
use skiff_store::scratch::{Scratch as _, free_bytes as _};
use skiff_store::sole::Sole as _;
use skiff_store::watch::{
    Feed as _, History as _, HistoryError as _, HistoryPage as _, Hub as _, HubConfig as _,
    PublishedEvent as _, WatchItem as _, WatchSpec as _, Watcher as _,
};
use skiff_store::{
    Access as _, ApiError as _, By as _, Caller as _, Cluster as _, Code as _, EncodedRange as _, Error as _,
    NodeError as _, Pieces as _, RangeStream as _, Read as _, ReadReply as _, Result as _,
    SnapshotFormat as _, SnapshotSpec as _, SnapshotStream as _, Status as _, Store as _, StoreExt as _,
    Vitals as _, Write as _, WriteReply as _, aside as _, pb as _,
};
use skiff_token::wire::{
    API_SERVERS as _, CA_CERTS as _, CLIENT_CA as _, CONNECT as _, CSR_TYPE as _, K3S_PREFIX as _,
    LINES as _, MAX_BODY as _, NODE_IP as _, NODE_NAME as _, NODE_PASSWORD as _, PING as _, PREFIX as _,
    REFUSED as _, Refused as _, SNAPSHOT as _,
};
use skiff_token::{
    AnyCertificate as _, Bootstrap as _, BundleError as _, CaBundle as _, CaHash as _, Credentials as _,
    Password as _, Token as _, TokenError as _,
};
use skiff_tunnel::upgrade::{ConnectError as _, PROTOCOL as _, connect as _, respond as _};
use skiff_tunnel::{
    Acceptor as _, End as _, Forwarder as _, Incoming as _, OpenError as _, Options as _, Policy as _,
    Refusal as _, RefusalCode as _, RefuseAll as _, Status as _, Target as _, TargetError as _, Tunnel as _,
    TunnelError as _, TunnelStream as _,
};
