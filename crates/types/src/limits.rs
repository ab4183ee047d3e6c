//! The limits on requests and on the stored state. Each `_MAX` comment names what the limit counts.

/// Longest name of a replica, in bytes: the length of a DNS label.
pub const MEMBER_NAME_BYTES_MAX: usize = 63;
/// Longest `host:port`, in bytes: a DNS name of 253, a colon and a port.
pub const ADDRESS_BYTES_MAX: usize = 260;
/// The allowed sizes of a new cluster: one replica for development, three or five for production.
pub const CLUSTER_SIZES: [usize; 3] = [1, 3, 5];
/// The maximum number of voters. Each write waits for a majority of them.
pub const VOTERS_MAX: usize = 7;

/// Largest command of the coordinator API, bytes, encoded. Also etcd's default request limit.
pub const COMMAND_BYTES_MAX: usize = 1_572_864;
/// Largest encoded command in the log, in bytes: the highest `max_request_bytes` of etcd, plus an envelope.
pub const PROPOSAL_BYTES_MAX: usize = 11 * 1024 * 1024;
/// Largest gRPC message that clients may send, bytes: a command and its envelope.
pub const REQUEST_BYTES_MAX: usize = COMMAND_BYTES_MAX + 65_536;
/// Entries of all lists and maps in such a message. A full message of reports, each with all its index files, fits.
pub const REQUEST_ENTRIES_MAX: usize = 150_000;
/// Largest gRPC message between replicas, bytes: several commands travel in one.
pub const PEER_MESSAGE_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Largest record in a snapshot or backup file, bytes. A larger one is written in parts.
pub const SNAPSHOT_RECORD_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Bytes of entries in one append message, unless a single entry is larger.
pub const APPEND_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Proposals in flight at one replica; more are rejected as overloaded.
pub const PROPOSALS_IN_FLIGHT_MAX: usize = 16_384;
/// Bytes of proposals in flight at one replica; more are rejected as overloaded.
pub const PROPOSAL_BYTES_IN_FLIGHT_MAX: usize = 64 * 1024 * 1024;
/// Client ids under which a replica forwards writes to the leader, so that retries are deduplicated. Each id
/// supports almost [`CLIENT_RESULTS_MAX`] writes in flight.
pub const FORWARDING_CLIENTS_MAX: usize = 16;
/// Reads that wait for one ReadIndex round at one replica; more are rejected as overloaded.
pub const READS_WAITING_MAX: usize = 65_536;

/// Watchers at one replica.
pub const WATCHERS_MAX: usize = 10_000;
/// Changes of a keyspace that are kept for watchers that resume; older ones are compacted.
pub const WATCH_HISTORY_CHANGES: usize = 65_536;
/// Bytes of keys and values in those changes; older changes are compacted. This bounds the memory that
/// repeated updates of a few large objects can use.
pub const WATCH_HISTORY_BYTES: usize = 64 * 1024 * 1024;

/// Clients whose results are cached to deduplicate retries. Above this, the least recently used are evicted.
pub const CLIENTS_MAX: usize = 16_384;
/// Clients above [`CLIENTS_MAX`] that may register before the leader has evicted others; more are rejected.
pub const CLIENTS_OVERSHOOT_MAX: usize = 1_024;
/// Clients that one command may evict.
pub const EVICTIONS_PER_COMMAND_MAX: usize = 256;
/// Results that are cached for one client, so that it can retry writes that it has not acknowledged.
pub const CLIENT_RESULTS_MAX: usize = 1_024;
/// A client that has not written for this long may be evicted, milliseconds of log time.
pub const CLIENT_IDLE_MS: u64 = 3_600_000;

/// Sessions of workers.
pub const SESSIONS_MAX: usize = 131_072;
/// The limit on sessions while the cluster's feature level (its agreed format version) is below 5.
pub const SESSIONS_BEFORE_LEVEL_5_MAX: usize = 65_536;
/// Shortest time to live of a session, milliseconds.
pub const SESSION_TTL_MS_MIN: u64 = 1_000;
/// Longest time to live of a session, milliseconds: one day.
pub const SESSION_TTL_MS_MAX: u64 = 86_400_000;
/// Longest delay, in milliseconds, before workers start to resume their sessions at a new leader. It lets
/// other requests be served first, and is shorter when there are few sessions.
pub const SESSION_RESUME_DELAY_MS_MAX: u64 = 50;
/// Longest name, zone, resource group or capacity name of a worker, bytes.
pub const WORKER_TEXT_BYTES_MAX: usize = 255;
/// Kinds of capacity, such as memory or slots, that a worker may declare.
pub const WORKER_CAPACITIES_MAX: usize = 64;
/// Leases of etcd's clients.
pub const KV_LEASES_MAX: usize = 1_048_576;
/// Lease renewals and queries that wait at one replica; more are rejected as overloaded.
pub const LEASE_REQUESTS_MAX: usize = 65_536;
/// Longest TTL of an etcd lease, in seconds, as in etcd.
pub const KV_LEASE_TTL_S_MAX: u64 = 9_000_000_000;
/// Longest name of an etcd user or role, in bytes. Every request's token contains the user name.
pub const KV_AUTH_NAME_BYTES_MAX: usize = 1_024;
/// The highest cost of a bcrypt hash. Any login attempt verifies a hash, which takes about 1 s at this cost.
pub const KV_BCRYPT_COST_MAX: u32 = 14;
/// The highest first revision of a restored cluster. etcd's revisions are signed, and must be able to grow.
pub const KV_RESTORED_REVISION_MAX: u64 = 1 << 62;
/// Users of the etcd API.
pub const KV_USERS_MAX: usize = 10_000;
/// Roles of the etcd API.
pub const KV_ROLES_MAX: usize = 10_000;
/// Roles of one etcd user. Every permission check goes through them.
pub const KV_ROLES_PER_USER_MAX: usize = 1_000;
/// Permissions of one etcd role. They are stored in one record, which every change rewrites.
pub const KV_PERMISSIONS_PER_ROLE_MAX: usize = 10_000;
/// Bytes of the keys in one etcd role's permissions. Their record must fit into messages and snapshots.
pub const KV_PERMISSION_BYTES_PER_ROLE_MAX: usize = 1_048_576;
/// Alarms of the etcd API that are active at once.
pub const KV_ALARMS_MAX: usize = 64;
/// Members that were added and have not joined yet.
pub const PENDING_MEMBERS_MAX: usize = 16;
/// Elected roles of `quorate run` that have candidates. Their heartbeats are writes, so this bounds the load.
pub const ELECTED_ROLES_MAX: usize = 256;
/// Candidate hosts for one elected role.
pub const ROLE_CANDIDATES_MAX: usize = 16;
/// Longest name of an elected role or its candidate, in bytes.
pub const ROLE_NAME_BYTES_MAX: usize = 128;
/// The characters of such a name besides ASCII letters and digits.
pub const ROLE_NAME_PUNCTUATION: &str = "._:/@-";
/// Shortest TTL of an elected role's candidate.
pub const ROLE_TTL_MS_MIN: u64 = 1_000;
/// Longest TTL of a candidate. A restored cluster waits this long before it grants an elected role.
pub const ROLE_TTL_MS_MAX: u64 = 30_000;
/// Longest delay that a candidate may set before it preempts a role's holder.
pub const ROLE_PREEMPT_AFTER_MS_MAX: u64 = 86_400_000;
/// Work assignments that one command reclaims from a departed worker. This bounds its apply time.
pub const RECLAIMED_PER_COMMAND_MAX: usize = 512;
/// Objects that one step of a background job processes.
pub const JOB_STEP_OBJECTS_MAX: usize = 256;
/// Worker reports in one message, which becomes one log entry.
pub const REPORTS_PER_MESSAGE_MAX: usize = 512;
/// Longest report of a pool's item, in bytes. The leader keeps one for each item in memory.
pub const ITEM_REPORT_BYTES_MAX: usize = 256;
/// Reports of a pool's items in one message.
pub const ITEM_REPORTS_PER_BATCH_MAX: usize = 1_024;
/// Longest stored failure reason of an assignment, in bytes.
pub const FAILURE_REASON_BYTES_MAX: usize = 255;
/// How long the balancer leaves a manually moved assignment in place, in milliseconds of log time. That is
/// long enough to fix the cause, and the operator need not remember to unpin the assignment.
pub const MANUAL_MOVE_PIN_MS: u64 = 3_600_000;
/// Query replicas of one loaded collection.
pub const QUERY_REPLICAS_MAX: usize = 16;
/// A query replica serves old segments until their replacements are loaded. If the number of either exceeds
/// this limit, all the old segments are released at once.
pub const REPLACED_SEGMENTS_MAX: usize = 256;
/// Resource groups of query nodes (Milvus: 1024).
pub const RESOURCE_GROUPS_MAX: usize = 1_024;
/// Query nodes that an operator has moved out of the resource group that they registered with.
pub const TRANSFERRED_NODES_MAX: usize = 4_096;
/// The size at which a segment accepts no more rows, in bytes (Milvus `dataCoord.segment.maxSize`: 1 GiB, of
/// which it fills half).
pub const SEGMENT_BYTES_MAX: u64 = 512 * 1024 * 1024;
/// The smallest row capacity of a segment, however large a row may be.
pub const SEGMENT_ROWS_MIN: u64 = 8_192;
/// The largest row capacity of a segment, however small its rows are.
pub const SEGMENT_ROWS_MAX: u64 = 16_777_216;
/// How long an assignment of rows to a segment is valid, in milliseconds of log time (Milvus
/// `dataCoord.segment.assignmentExpiration`: 2000).
pub const ROW_ASSIGNMENT_TTL_MS: u64 = 2_000;
/// A segment accepts no more rows after this long without an assignment, in milliseconds of log time (Milvus
/// `dataCoord.segment.maxIdleTime`).
pub const SEGMENT_IDLE_MS_MAX: u64 = 600_000;
/// The idle limit does not apply to a segment with fewer bytes, so that rare writes do not each create a
/// small segment (Milvus `dataCoord.segment.minSizeFromIdleToSealed`).
pub const SEGMENT_IDLE_BYTES_MIN: u64 = 16 * 1024 * 1024;
/// How long a segment accepts rows, in milliseconds of log time (Milvus `dataCoord.segment.maxLife`).
pub const SEGMENT_AGE_MS_MAX: u64 = 86_400_000;
/// A dropped segment is purged after this long, in milliseconds of log time. Until then, a garbage collector
/// can look up its files (Milvus `dataCoord.gc.dropTolerance`).
pub const DROPPED_SEGMENT_TTL_MS: u64 = 10_800_000;
/// Assignments of rows to segments that one request may ask for.
pub const ROW_ASSIGNMENTS_PER_REQUEST_MAX: usize = 256;
/// Rows in one such assignment.
pub const ROWS_PER_ASSIGNMENT_MAX: u64 = 65_536;
/// Segments that one request may name, or that one command may change.
pub const SEGMENTS_PER_COMMAND_MAX: usize = 256;
/// Channels that one request may name.
pub const CHANNELS_PER_REQUEST_MAX: usize = 256;
/// Binlogs that one request may add to one segment.
pub const BINLOGS_PER_SAVE_MAX: usize = 256;
/// Binlogs of one segment, which are stored in its record. Compaction merges them.
pub const BINLOGS_PER_SEGMENT_MAX: usize = 1_024;
/// Files of one binlog: one for each field, including the system fields.
pub const BINLOG_FIELDS_MAX: usize = FIELDS_MAX + 8;
/// Longest id of a message in a message queue, in bytes.
pub const MESSAGE_ID_BYTES_MAX: usize = 255;
/// Indexing a segment is abandoned after this many failures, which take about two minutes with backoff.
pub const INDEX_FAILURES_MAX: u32 = 10;
/// A segment with fewer rows is not indexed (Milvus `indexCoord.segment.minSegmentNumRowsToEnableIndex`).
pub const INDEX_ROWS_MIN: u64 = 1_024;
/// Files that the index of one segment may have.
pub const INDEX_FILES_MAX: usize = 256;
/// Longest name of an index file, in bytes.
pub const INDEX_FILE_NAME_BYTES_MAX: usize = 255;
/// Segments in one query about their indexes.
pub const SEGMENTS_PER_REQUEST_MAX: usize = 1_000;
/// Ids that one request may allocate.
pub const IDS_PER_REQUEST_MAX: u64 = 1_000_000;
/// Timestamps that one request may take: as many as there are in one millisecond.
pub const TIMESTAMPS_PER_REQUEST_MAX: u32 = 1 << 18;
/// Items in one page of a listing.
pub const PAGE_ROWS_MAX: u32 = 1_000;
/// Items that one page of a filtered listing scans. The page then ends, even if it is shorter than requested.
pub const PAGE_SCANNED_MAX: usize = 1_000;
/// Items in one page of a listing by default.
pub const PAGE_ROWS_DEFAULT: u32 = 100;

/// Longest name of a database, collection, partition, alias or field, bytes (Milvus: 255).
pub const NAME_BYTES_MAX: usize = 255;
/// Longest description of a collection or field, bytes.
pub const DESCRIPTION_BYTES_MAX: usize = 1_024;
/// Databases (Milvus `rootCoord.maxDatabaseNum`).
pub const DATABASES_MAX: usize = 64;
/// Collections in all databases together (Milvus `quotaAndLimits.limits.maxCollectionNum`).
pub const COLLECTIONS_MAX: usize = 65_536;
/// Partitions of a collection (Milvus `rootCoord.maxPartitionNum`).
pub const PARTITIONS_PER_COLLECTION_MAX: usize = 4_096;
/// The default number of partitions of a collection with a partition key (Milvus: 16).
pub const PARTITIONS_WITH_KEY_DEFAULT: u32 = 16;
/// Sum over all collections of shards times partitions (Milvus `rootCoord.maxGeneralCapacity`).
pub const GENERAL_CAPACITY_MAX: u64 = 65_536;
/// Aliases of a collection. Milvus has no limit, but here they are stored in the collection's record.
pub const ALIASES_PER_COLLECTION_MAX: usize = 256;
/// Shards of a collection (Milvus `proxy.maxShardNum`).
pub const SHARDS_MAX: u32 = 16;
/// Fields of a collection (Milvus `proxy.maxFieldNum`).
pub const FIELDS_MAX: usize = 64;
/// Vector fields of a collection (Milvus `proxy.maxVectorFieldNum`).
pub const VECTOR_FIELDS_MAX: usize = 4;
/// Fewest dimensions of a vector (Milvus: 2).
pub const DIMENSION_MIN: u32 = 2;
/// Dimensions of a vector (Milvus `proxy.maxDimension`).
pub const DIMENSION_MAX: u32 = 32_768;
/// Dimensions, which are bits, of a binary vector (Milvus: eight times `proxy.maxDimension`).
pub const BINARY_DIMENSION_MAX: u32 = 8 * DIMENSION_MAX;
/// Longest value of a varchar field, bytes (Milvus `proxy.maxVarCharLength`).
pub const VARCHAR_BYTES_MAX: u32 = 65_535;
/// Elements of an array field (Milvus: 4096).
pub const ARRAY_CAPACITY_MAX: u32 = 4_096;
/// The id of a schema's first field. Lower ids are for system fields (Milvus: 100).
pub const FIELD_ID_FIRST: u64 = 100;
/// Physical channels that collections share (Milvus `rootCoord.dmlChannelNum`).
pub const PHYSICAL_CHANNELS: u32 = 16;
/// Properties of one object.
pub const PROPERTIES_MAX: usize = 64;
/// Longest key of a property, bytes.
pub const PROPERTY_KEY_BYTES_MAX: usize = 255;
/// Longest value of a property, bytes.
pub const PROPERTY_VALUE_BYTES_MAX: usize = 4_096;

#[cfg(test)]
mod tests {
    use super::*;

    // These limits depend on each other.
    const _: () = assert!(COMMAND_BYTES_MAX < APPEND_BYTES_MAX);
    const _: () = assert!(APPEND_BYTES_MAX + PROPOSAL_BYTES_MAX < PEER_MESSAGE_BYTES_MAX);
    const _: () = assert!(REPORTS_PER_MESSAGE_MAX * (1 + INDEX_FILES_MAX) < REQUEST_ENTRIES_MAX);
    const _: () = assert!(
        ITEM_REPORTS_PER_BATCH_MAX * (NAME_BYTES_MAX + ITEM_REPORT_BYTES_MAX + 32) < REQUEST_BYTES_MAX
    );
    const _: () = assert!(PAGE_ROWS_DEFAULT <= PAGE_ROWS_MAX);
    const _: () = assert!(SHARDS_MAX <= PHYSICAL_CHANNELS);
    const _: () = assert!(COMMAND_BYTES_MAX < WATCH_HISTORY_BYTES);
}
