// Generated from openapi.json by `cargo xtask docs`.

export type Abort =
  | {
      coordinated: {
        id: string;
        start_ms: Long;
      };
    }
  | {
      hanging: {
        first_offset: Long;
        partition: number;
        topic: string;
      };
    };
export type Long = string;
export type Before =
  | "end"
  | {
      time_ms: Long;
    }
  | {
      offset: Long;
    }
  | {
      retention_ms: string;
    }
  | {
      retention_bytes: string;
    };
export type DecodedFormat = "avro" | "protobuf" | "json_schema" | "internal";
export type Field = "key" | "value" | "header" | "json";
export type Test = "is" | "has" | "null" | "equal" | "not_equal" | "less" | "at_most" | "greater" | "at_least";
export type GapReason = "deleted" | "too_large" | "unreadable" | "undecoded" | "open_transaction" | "unavailable";
export type GroupOrder = "lag" | "records" | "name" | "state" | "members";
export type HistoryGapReason = "started" | "not_recorded" | "silent";
export type HistorySpan = "hour" | "day";
export type KeyHash = "murmur2" | "crc32" | "fnv1a";
export type NodeContact = "asking" | "answers" | "silent" | "older_release";
export type NodeState = "serving" | "starting" | "stopping" | "down";
export type Origin = "node" | "cluster" | "start" | "default";
export type Order = "newest" | "oldest" | "live";
export type Problem =
  | {
      kind: "no_controller";
    }
  | {
      kind: "unavailable";
      partitions: number;
      service: Service;
      total: number;
    }
  | (Affected & {
      kind: "without_leader";
    })
  | (Affected & {
      kind: "below_minimum";
    })
  | {
      kind: "node_down";
      node: number;
    }
  | {
      condition: NodeCondition;
      kind: "node_condition";
      node: number;
    }
  | {
      kind: "node_silent";
      node: number;
    }
  | {
      kind: "older_release";
      node: number;
    }
  | {
      disk: Disk;
      kind: "disk";
      node: number;
    }
  | {
      kind: "offline_replicas";
      node: number;
      replicas: number;
    }
  | {
      faults: string[];
      kind: "storage_faults";
      node: number;
    }
  | (Affected & {
      kind: "halted";
    })
  | (Affected & {
      kind: "lost_segments";
    })
  | (Affected & {
      kind: "mirror_stopped";
    })
  | (Affected & {
      kind: "under_replicated";
    })
  | (Affected & {
      kind: "missing_replicas";
    })
  | {
      group: string;
      kind: "group_behind";
      lag: GroupLag;
      members: number;
      topic: string;
    }
  | {
      kind: "configuration";
      message: string;
    };
export type Service = "groups" | "queues" | "transactions";
export type Part = "key" | "value" | "record";
export type Uncommitted = "aborted" | "undecided";
export type Target =
  | "earliest"
  | "latest"
  | {
      time_ms: Long;
    }
  | {
      offset: Long;
    }
  | {
      shift: Long;
    }
  | {
      offsets: NewOffset[];
    };
export type TopicChange =
  | {
      partitions: {
        expected: number;
        total: number;
      };
    }
  | {
      settings: SettingChange[];
    };
export type TopicOrder = "name" | "partitions" | "traffic" | "size" | "problems";

export interface Api {
  [k: string]: unknown;
}
export interface AcceptedValues {
  choices: string[];
  description?: string | null;
}
export interface Acl {
  host: string;
  name: string;
  operation: string;
  pattern_type: string;
  permission: string;
  principal: string;
  resource_type: string;
}
export interface AclDecision {
  is_allowed: boolean;
  mode: string;
  rule: string;
}
export interface AclList {
  acls: Acl[];
  mode: string;
  page: Page;
  warnings: string[];
}
export interface Page {
  next?: number | null;
  total: number;
}
export interface AclQuestion {
  name: string;
  operation: string;
  other?: OtherCaller | null;
  resource_type: string;
}
export interface OtherCaller {
  groups: string[];
  host?: string | null;
  principal: string;
}
export interface Affected {
  partitions: number;
  topic: string;
  topics: number;
}
export interface ApiError {
  error: string;
  help: string;
  message: string;
  progress?: Progress | null;
  quota?: string | null;
}
export interface Progress {
  opened: Long;
  remaining: Long;
}
export interface Bar {
  label: string;
  value: Long;
}
export interface BlockingRecord {
  behind: Long;
  detail: string;
  is_key_hex: boolean;
  key?: string | null;
  offset: Long;
  partition: number;
  topic: string;
}
export interface CausePlace {
  key?: string | null;
  offset?: Long | null;
  partition: number;
  topic: string;
}
export interface Causes {
  causes: LagCause[];
  facts: string[];
  is_measuring: boolean;
  queue?: QueueSummary | null;
  verdict: string;
}
export interface LagCause {
  bars: Bar[];
  detail: string;
  kind: string;
  place?: CausePlace | null;
  remedy: string;
  title: string;
}
export interface QueueSummary {
  behind_key: Long;
  blocker?: BlockingRecord | null;
  discards: boolean;
  inactive_letter_topic?: string | null;
  letter_topic?: string | null;
  letter_topic_records?: Long | null;
  letter_topics: LetterTopic[];
  letters: Long;
  locked: Long;
  not_due: Long;
  ready?: Long | null;
  settings: QueueSetting[];
  unknown_partitions: number;
  waiting: Long;
}
export interface LetterTopic {
  records?: Long | null;
  topic: string;
}
export interface QueueSetting {
  name: string;
  value: string;
}
export interface ChosenSchema {
  message?: string | null;
  subject: string;
  version?: number | null;
}
export interface ClientList {
  clients: ClientRow[];
  is_incomplete: boolean;
  page: Page;
}
export interface ClientRow {
  address: string;
  bytes_in: number;
  bytes_out: number;
  client_id?: string | null;
  connected_ms: Long;
  connection: Long;
  node: number;
  protocol?: string | null;
  software?: string | null;
  topic_count: number;
  topics: string[];
  user?: string | null;
}
export interface Cut {
  from: Long;
  partition: number;
  to: Long;
}
export interface CutoverPlan {
  missing_access: number;
  notes: string[];
  refusals: string[];
  topic_count: number;
}
export interface DeadLetterPosition {
  offset: Long;
  partition: number;
}
export interface DecodedDownload {
  schemas?: PastedSchemas | null;
}
export interface PastedSchemas {
  key?: PastedSchema | null;
  value?: PastedSchema | null;
}
export interface PastedSchema {
  message?: string | null;
  text: string;
}
export interface DecodedPreview {
  bytes: number;
  format: DecodedFormat;
  is_cut: boolean;
  is_pasted: boolean;
  schema_id?: number | null;
  text: string;
}
export interface Denial {
  count: Long;
  denied_by?: string | null;
  host: string;
  last_ms: Long;
  name: string;
  operation: string;
  principal: string;
  resource_type: string;
}
export interface DenialList {
  denials: Denial[];
  page: Page;
  silent_nodes: number[];
}
export interface Density {
  from_ms: Long;
  is_compacted: boolean;
  partition_count: number;
  partitions: PartitionDensity[];
  step_ms: Long;
  until_ms: Long;
}
export interface PartitionDensity {
  after?: Long | null;
  before?: Long | null;
  counts?: number[] | null;
  leader?: number | null;
  offloaded?: Long | null;
  partition: number;
}
export interface Disk {
  free_bytes: Long;
  is_filling_up: boolean;
  is_full: boolean;
  used_bytes: Long;
}
export interface EventList {
  events: EventRow[];
  page: Page;
}
export interface EventRow {
  controller?: number | null;
  count: number;
  entry: Long;
  first_ms: Long;
  kind: string;
  last_ms: Long;
  node?: number | null;
  setting?: string | null;
  topic_count: number;
  topics: string[];
}
export interface FailoverSteps {
  began_ms: Long;
  cause: string;
  controller?: number | null;
  fenced_ms?: Long | null;
  in_sync_ms?: Long | null;
  leads_ms?: Long | null;
  moved: number;
  new_leaders_ms?: Long | null;
  node: number;
  removed_ms?: Long | null;
  serves_ms?: Long | null;
  started_ms?: Long | null;
}
export interface Filter {
  field: Field;
  ignores_case?: boolean;
  is_hex?: boolean;
  name?: string | null;
  test: Test;
  text?: string;
}
export interface Gap {
  from?: Long | null;
  message?: string | null;
  partition: number;
  reason: GapReason;
  to?: Long | null;
}
export interface GroupDetails {
  id: string;
  kind: string;
  lag?: GroupLag | null;
  member_count: number;
  members: MemberRow[];
  missing_rights: string[];
  page: Page;
  partitions: OffsetRow[];
  state: string;
  topics: string[];
  uncommitted_partitions: number;
  version: string;
}
export interface GroupLag {
  age_ms?: Long | null;
  is_behind: boolean;
  not_due: Long;
  records: Long;
  uncommitted_partitions: number;
  unknown_partitions: number;
}
export interface MemberRow {
  assigned: {
    [k: string]: number[];
  };
  assigned_count: number;
  client_id: string;
  host: string;
  id: string;
  instance_id?: string | null;
  tasks?: MemberTasks | null;
}
export interface MemberTasks {
  active: string[];
  active_count: number;
  standby: string[];
  standby_count: number;
}
export interface OffsetRow {
  client_id?: string | null;
  committed?: Long | null;
  end?: Long | null;
  lag?: GroupLag | null;
  partition: number;
  start?: Long | null;
  topic: string;
}
export interface GroupList {
  behind: number;
  groups: GroupRow[];
  missing_nodes: number[];
  page: Page;
}
export interface GroupRow {
  id: string;
  kind: string;
  lag?: GroupLag | null;
  members: number;
  old_since_ms?: Long | null;
  state: string;
  topic_count: number;
  topics: string[];
}
export interface History {
  gaps: HistoryGap[];
  is_full: boolean;
  points: HistoryPoint[];
  step_ms: Long;
}
export interface HistoryGap {
  from_ms: Long;
  node: number;
  reason: HistoryGapReason;
  until_ms: Long;
}
export interface HistoryPoint {
  amount?: number | null;
  at_ms: Long;
  value?: number | null;
}
export interface KeyIndex {
  is_enabled: boolean;
  may_skip_encoded_keys: boolean;
  percent?: number | null;
}
export interface KeyLookupRequest {
  at_ms?: Long | null;
  cursor?: string | null;
  decode?: boolean;
  history?: boolean;
  key?: string | null;
  key_hex?: string | null;
  key_schema?: ChosenSchema | null;
  limit?: number | null;
  partitions?: number[];
  schemas?: PastedSchemas | null;
}
export interface KeyLookupResponse {
  cursor?: string | null;
  indexed_percent?: number | null;
  is_complete: boolean;
  is_deleted: boolean;
  may_be_compacted: boolean;
  may_be_trimmed: boolean;
  records: {
    [k: string]: unknown;
  }[];
  unsearched: UnsearchedOffsets[];
}
export interface UnsearchedOffsets {
  error?: string | null;
  from?: Long | null;
  partition: number;
  to?: Long | null;
}
export interface LastFailover {
  failover?: FailoverSteps | null;
  nodes: NodePartitions[];
  without_leader: number;
}
export interface NodePartitions {
  in_sync: number;
  leads: number;
  new_leads: number;
  node: number;
  replicas: number;
}
export interface Leaving {
  node: number;
  replicas: number;
  total?: number | null;
}
export interface Login {
  password?: string | null;
  token?: string | null;
  user?: string | null;
}
export interface MirrorList {
  mirrors: MirrorRow[];
}
export interface MirrorRow {
  done_count: number;
  failure?: string | null;
  groups: number;
  is_paused: boolean;
  name: string;
  offsets_age_ms?: Long | null;
  problems: string[];
  source: string;
  topic_count: number;
  topics: MirroredTopic[];
}
export interface MirroredTopic {
  lag_ms?: Long | null;
  lag_records?: Long | null;
  late_records: Long;
  name: string;
  obstacle_count: number;
  obstacles: MirrorObstacle[];
  partitions: number;
  state: string;
}
export interface MirrorObstacle {
  is_stopped: boolean;
  partition_count: number;
  partitions: number[];
  reason: string;
}
export interface MirrorName {
  name: string;
}
export interface MirrorPause {
  is_paused: boolean;
  name: string;
}
export interface Move {
  from?: Long | null;
  partition: number;
  to?: Long | null;
  topic: string;
  topic_id?: string | null;
}
export interface MoveList {
  awaited_nodes: number[];
  leaving: Leaving[];
  moves: MoveRow[];
  page: Page;
}
export interface MoveRow {
  adding: number[];
  in_sync: number[];
  partition: number;
  removing: number[];
  replicas: number[];
  topic: string;
}
export interface NewHeader {
  key: string;
  value?: string | null;
  value_hex?: string | null;
}
export interface NewOffset {
  offset?: Long | null;
  partition: number;
  topic: string;
}
export interface NewPassword {
  password: string;
  user: string;
}
export interface NewRecord {
  headers?: NewHeader[];
  key?: string | null;
  key_hex?: string | null;
  key_schema?: ChosenSchema | null;
  partition?: number | null;
  value?: string | null;
  value_hex?: string | null;
  value_schema?: ChosenSchema | null;
}
export interface NewRecords {
  must_exist?: boolean;
  partitioner?: KeyHash | null;
  records: NewRecord[];
}
export interface NewSignOn {
  page: string;
}
export interface NewTopic {
  name: string;
  partitions?: number | null;
  replicas?: number | null;
  settings?: {
    [k: string]: string;
  };
}
export interface NodeCondition {
  action: string;
  cause: string;
  runbook?: string | null;
  sign?: string | null;
  state: string;
}
export interface NodeList {
  nodes: NodeRow[];
  page: Page;
}
export interface NodeRow {
  address?: string | null;
  bytes?: Long | null;
  condition?: NodeCondition | null;
  contact: NodeContact;
  disk?: Disk | null;
  id: number;
  in_sync: number;
  is_controller: boolean;
  is_leaving: boolean;
  isr_lag?: Long | null;
  leads: number;
  offline_replicas?: number | null;
  old_since_ms?: Long | null;
  rack?: string | null;
  reasons_to_keep?: string[] | null;
  records_in?: number | null;
  release?: string | null;
  replicas: number;
  state: NodeState;
  storage_faults: string[];
  votes: boolean;
}
export interface NodeSetting {
  accepts?: AcceptedValues | null;
  cluster_value?: string | null;
  default?: string | null;
  has_effect: boolean;
  help: string;
  is_dynamic: boolean;
  is_secret: boolean;
  name: string;
  node_value?: string | null;
  origin: Origin;
  value?: string | null;
}
export interface NodeSettingChange {
  expected?: string | null;
  name: string;
  node?: number | null;
  value?: string | null;
}
export interface NodeSettings {
  node: number;
  settings: NodeSetting[];
}
export interface Overview {
  busiest: TopicRow[];
  controller?: number | null;
  group_count: number;
  groups_behind: number;
  groups_unmeasured: number;
  has_all_groups: boolean;
  health: PartitionHealth;
  highest_lag?: GroupRow | null;
  internal_partition_count: number;
  internal_topic_count: number;
  mirror_count: number;
  node_count: number;
  nodes: NodeRow[];
  nodes_down: number;
  partition_count: number;
  problem_count: number;
  problems: Problem[];
  produce_p99_ms?: number | null;
  tolerance?: Tolerance | null;
  topic_count: number;
  traffic?: Traffic | null;
}
export interface TopicRow {
  bytes?: Long | null;
  group_count: number;
  groups: Reader[];
  health: PartitionHealth;
  is_internal: boolean;
  mirror?: string | null;
  name: string;
  offsets?: Long | null;
  old_since_ms?: Long | null;
  partitions: number;
  replicas: number;
  traffic?: Traffic | null;
}
export interface Reader {
  id: string;
  lag?: GroupLag | null;
  members: number;
}
export interface PartitionHealth {
  below_minimum: number;
  moving: number;
  under_replicated: number;
  without_leader: number;
}
export interface Traffic {
  bytes_in: number;
  bytes_out: number;
  records_in: number;
}
export interface Tolerance {
  failures: number;
  quorum_failures: number;
  weakest_partition?: string | null;
}
export interface PartitionMove {
  expected: number[];
  partition: number;
  replicas?: number[] | null;
  topic: string;
}
export interface PartitionRow {
  bytes?: Long | null;
  end?: Long | null;
  in_sync: number[];
  is_moving: boolean;
  leader?: number | null;
  local_start?: Long | null;
  offloaded_bytes?: Long | null;
  partition: number;
  replicas: number[];
  start?: Long | null;
}
export interface Preview {
  bytes: number;
  decoded?: DecodedPreview | null;
  hex?: string | null;
  is_cut: boolean;
  problem?: string | null;
  text?: string | null;
}
export interface Produced {
  batches: ProducedBatch[];
  warning?: string | null;
}
export interface ProducedBatch {
  offset: Long;
  partition: number;
  records: number;
}
export interface Quota {
  client_id?: string | null;
  connection_creation_rate?: number | null;
  consumer_byte_rate?: number | null;
  controller_mutation_rate?: number | null;
  ip?: string | null;
  producer_byte_rate?: number | null;
  request_percentage?: number | null;
  user?: string | null;
}
export interface QuotaList {
  page: Page;
  quotas: Quota[];
  warnings: string[];
}
export interface ReadRange {
  from: Long;
  partition: number;
  to: Long;
}
export interface Rebalance {
  expected?: {
    [k: string]: number;
  } | null;
}
export interface RebalanceStep {
  is_done: boolean;
}
export interface ShownRecord {
  header_count: number;
  headers: RecordHeader[];
  key?: Preview | null;
  offset: Long;
  partition: number;
  timestamp_ms: Long;
  uncommitted?: Uncommitted | null;
  value?: Preview | null;
}
export interface RecordHeader {
  key: Preview;
  value?: Preview | null;
}
export interface RecordAnswer {
  cursor?: string | null;
  gaps: Gap[];
  key_index?: KeyIndex | null;
  key_partition?: number | null;
  other_partitions: number;
  reached_ms?: Long | null;
  read: ReadRange[];
  records: ShownRecord[];
  remaining: Long;
  total: Long;
}
export interface RecordQuery {
  any_partition?: boolean;
  committed_only?: boolean;
  cursor?: string | null;
  filters?: Filter[];
  from_ms?: Long | null;
  from_offset?: Long | null;
  ignores_key_index?: boolean;
  limit?: number | null;
  order?: Order;
  partitions?: number[] | null;
  schemas?: PastedSchemas | null;
  until_ms?: Long | null;
  until_offset?: Long | null;
}
export interface RedriveBacklog {
  already_sent: number;
  is_complete: boolean;
  unsent: number;
}
export interface RedriveFailure {
  count: number;
  reason: string;
}
export interface RedriveReport {
  already_sent: number;
  delay_removed: number;
  failed: number;
  failures: RedriveFailure[];
  read_from_source: number;
  sent: RedriveTarget[];
  without_source: number;
}
export interface RedriveTarget {
  count: number;
  topic: string;
}
export interface RedriveRequest {
  dead_letters: DeadLetterPosition[];
  ignores_history?: boolean;
  keeps_partition?: boolean;
  partitioner?: KeyHash | null;
}
export interface Removal {
  replicas: number;
}
export interface RemovalPlan {
  is_leaving: boolean;
  is_serving: boolean;
  only_copies: string[];
  only_copy_count: number;
  refusal?: string | null;
  replicas: number;
}
export interface ResetExecution {
  moves: Move[];
}
export interface ResetPlan {
  adjusted: number;
  finished: Long;
  members: number;
  moves: Move[];
  omitted: number;
  repeated: Long;
  skipped: Long;
}
export interface ResetRequest {
  partitions?: number[] | null;
  to: Target;
  topic?: string | null;
}
export interface Session {
  bootstrap?: string | null;
  cluster_id: string;
  cluster_name?: string | null;
  default_partitions?: number | null;
  default_replicas?: number | null;
  groups: string[];
  has_logins: boolean;
  is_read_only: boolean;
  may_create_topics: boolean;
  missing_rights: string[];
  node: number;
  person?: string | null;
  user?: string | null;
}
export interface SettingChange {
  expected?: string | null;
  name: string;
  value?: string | null;
}
export interface SettingRow {
  accepts?: AcceptedValues | null;
  has_effect: boolean;
  help?: string | null;
  is_set: boolean;
  name: string;
  value?: string | null;
}
export interface SignOnOffer {
  console_url?: string | null;
}
export interface SignOnStart {
  url: string;
}
export interface ThrottledList {
  clients: ThrottledRow[];
  is_incomplete: boolean;
  page: Page;
}
export interface ThrottledRow {
  address?: string | null;
  client_id?: string | null;
  delay_ms: Long;
  idle_ms: Long;
  limit: number;
  node: number;
  quota: string;
  requests: Long;
  user?: string | null;
}
export interface TopicDetails {
  id: string;
  missing_rights: string[];
  name: string;
  page: Page;
  partition_count: number;
  partitions: PartitionRow[];
  summary?: TopicRow | null;
}
export interface TopicList {
  page: Page;
  topics: TopicRow[];
}
export interface TopicSettings {
  settings: SettingRow[];
}
export interface TransactionList {
  hanging: number;
  is_incomplete: boolean;
  page: Page;
  transactions: TransactionRow[];
}
export interface TransactionRow {
  age_ms: Long;
  id?: string | null;
  is_hanging: boolean;
  missing_right?: string | null;
  partition_count: number;
  partitions: TransactionPart[];
  producer_id: Long;
  start_ms?: Long | null;
  state?: string | null;
  timeout_ms?: number | null;
  waiting_count: number;
  waiting_groups: string[];
}
export interface TransactionPart {
  first_offset: Long;
  partition: number;
  topic: string;
}
export interface TrimPlan {
  cuts: Cut[];
  emptied?: number;
  id: string;
}
export interface TrimRequest {
  before: Before;
  partitions?: number[] | null;
}
export interface UserList {
  page: Page;
  users: string[];
}
