"""The central limits, with their units and reasons. Relations between limits are asserted on import.

Most limits of a single feature are constants beside its code. Limits that an operator may change are defaults in
config.py.
"""

from __future__ import annotations

KIB = 1024
MIB = 1024 * KIB

# -- RPC between our own processes --------------------------------------------------------------------
RPC_FRAME_BYTES = 4 * MIB  # checked before the body is read; a larger frame closes the connection
RPC_FRAME_BYTES_BEFORE_LOGIN = 64 * KIB  # a peer without a certificate may only request to join
RPC_MAX_ARRAY_ITEMS = 65_536  # a 4 MiB msgpack frame of empty maps would grow 70-fold in memory
RPC_MAX_MAP_ITEMS = 4_096
RPC_MAX_DEPTH = 32
RPC_STREAMS_PER_CONNECTION = 256
RPC_STREAMS_UNANNOUNCED = 64  # a 0.3.0 peer opens no more until the limit above is announced to it
RPC_STREAM_WINDOW_MESSAGES = 64  # the sender waits when this many messages are unread
RPC_STREAM_WINDOW_BYTES = 1 * MIB  # without it, 64 messages of 4 MiB would be 256 MiB per stream
RPC_CALLS_IN_FLIGHT = 256
RPC_CALL_SECONDS_MAX = 300
RPC_HANDSHAKE_SECONDS = 10
RPC_CONNECT_SECONDS = 3  # the kernel resends a lost SYN with exponential backoff, so redialling is faster
RPC_UNACKNOWLEDGED_SECONDS = 3  # the same for data: a stalled connection is closed and reopened
RPC_KEEPALIVE_SECONDS = 10  # a silent peer is pinged; three unanswered pings close the connection
RPC_OUTBOX_BYTES = 1 * MIB  # unsent bytes per connection; above this, callers and senders wait
RPC_CONTROL_BYTES = 64 * KIB  # unsent pongs; a peer that pings without reading is disconnected
RPC_CONNECTIONS = 2_048  # per master; further connections are closed immediately
RPC_UNAUTHENTICATED_CONNECTIONS = 256  # connections without a client certificate; above this, one is closed
RPC_ANONYMOUS_SECONDS = 30  # a peer without a certificate has this long to join

# -- the HTTP API -----------------------------------------------------------------------------------
HTTP_BODY_BYTES = 3 * MIB  # 413 above this, as in Kubernetes
GIT_WEBHOOK_BODY_BYTES = 25 * MIB  # GitHub's limit; the body is discarded as it arrives
HTTP_HEADER_BYTES = 64 * KIB
HTTP_HEADER_SECONDS = 10  # deadline for the TLS handshake and the headers (against slowloris)
HTTP_WRITE_SECONDS = 30  # a client that stops reading is disconnected
HTTP_IDLE_SECONDS = 300
HTTP_CONNECTIONS = 4_000  # 429 above this
HTTP_UNAUTHENTICATED_CONNECTIONS = 256  # connections without a valid credential; above this, one is closed
HTTP_BODIES_BYTES = 64 * MIB  # total size of all request bodies in memory; 429 above this
HTTP_BODIES_BYTES_PER_ACCOUNT = 24 * MIB  # an account is a user, or all service accounts of one namespace
HTTP_UNCHARGED_BODY_BYTES = 4 * KIB  # a smaller body counts only towards the total
HTTP_BODY_SECONDS = 60  # deadline for receiving a body
HTTP_REQUEST_SECONDS = 60  # 504 after this, as in Kubernetes; a small host can be busy for a long time
NO_LEADER_SECONDS = 5  # a request fails after this long without a leader, so that the client can try another master
HTTP_REQUESTS_PER_USER = 512  # in progress on one master; 429 for that user above this
HTTP_CPU_SECONDS = 30  # per request, including threads; deleting 10,000 objects at once is the most expensive
HTTP_MEMORY_BYTES_PER_ACCOUNT = 320 * MIB  # estimated, across its requests; a revert may decode the whole history
ROUTE_CPU_SECONDS = 10  # the default for a route below /orchestr8/v1 (apiserver/own_routes.py)
ROUTE_BODY_BYTES = 256 * KIB
HTTP_QUEUE_PER_USER = 300  # requests waiting for CPU time; 429 above this, as with Kubernetes' six queues of 50
HTTP_QUEUE_SECONDS = 5  # 429 after waiting this long
HTTP_ROUND_SECONDS = 0.01  # time slice for requests, after which the event loop serves heartbeats and other tasks
HTTP_INLINE_BYTES = 16 * KIB  # larger bodies are processed in a thread, because they can take about 20 ms
HTTP_LONG_LIST_OBJECTS = 500  # longer lists wait in the queue for bulk requests
HTTP_STREAMS_PER_USER = 100  # watches, logs and connections to pods that each user is guaranteed on one master
HTTP_STREAMS_PER_NODE = 200
HTTP_STREAMS_FREE = 2_000  # across all users; below this total, a user may exceed the per-user share
HTTP_STOP_GRACE_SECONDS = 1  # a stopping master still accepts a request on a connection that was active this recently
HTTP_CLOSE_SECONDS = 2  # how long the server waits for a connection to close
HTTP_SOCKET_MESSAGE_BYTES = 1 * MIB
FIELD_ERRORS = 100  # errors reported per body; the rest appear once these are fixed
PORT_FORWARD_CONNECTIONS = 32  # active per client; more wait, because a worker may accept only 64 streams
PROXY_REQUESTS_PER_NODE = 32  # in progress through one master; further requests wait for a connection
PROXY_CONNECT_SECONDS = 15  # 503 after this; the pod's response may take as long as the client waits
PORT_FORWARD_WAITING = 256  # active or waiting, per client; further connections are rejected
WATCH_SECONDS = 3_600  # default timeout of a watch, after which the client starts a new one
WATCH_BOOKMARK_SECONDS = 60  # how often an idle watch is sent its current revision
YAML_NODES = 20_000  # values in the manifest of a static pod
MANIFEST_VALUES = 30_000  # across all YAML documents in an edit or a what-if: about 0.12 s to parse
JSON_CONTAINERS = 300_000  # lists and maps in one body, which block the event loop for about 50 ms
SECONDS_MAX = 2**31 - 1  # the longest duration in an object: 68 years, so that now + duration is a valid date
JSON_DEPTH = 56  # 400 above this, as deep nesting exhausts the stack; CRD schemas are the deepest real input
STORED_JSON_DEPTH = 64  # must never change: masters of different versions must reject the same objects
RULES_CPU_SECONDS = 1.0  # for all rules of a custom object; a typical rule takes microseconds

AUDIT_WAITING = 10_000  # audit entries waiting for the disk; further entries are counted and dropped
AUDIT_FILE_BYTES = 50 * MIB
AUDIT_FILES = 10
AUDIT_SEARCH_BYTES = 32 * MIB  # bytes of the log searched per request; the response says where to continue

# -- objects and the store ----------------------------------------------------------------------------
OBJECT_BYTES = 1_536 * KIB  # the request size limit of Kubernetes' store
OBJECT_BYTES_DATA = 1_792 * KIB  # Secret and ConfigMap: 1 MiB of data, a third more in base64, plus metadata
# The largest object plus the writes that accompany it. Only the proposing master checks this limit.
TXN_BYTES = 1_920 * KIB
TXN_WRITES = 1_024
LOG_ENTRY_BYTES = 2 * MIB  # one batch of transactions; must be below APPEND_BATCH_BYTES
APPEND_BATCH_BYTES = 4 * MIB
MASTERS = 9  # more than seven voters are not useful
MEMBER_LAG_ENTRIES = 1_000  # a learner within this many entries of the leader may be promoted
MEMBER_CHANGES_WAITING = 16  # queued on the leader behind the current change; TooManyRequests above this
PROPOSALS_IN_FLIGHT = 1_024  # 429 above this, instead of an unbounded queue
ROLE_CASES = 100_000  # cases compared to check that a role's author has all of its permissions: about 30 ms
STORE_OBJECTS = 100_000
STORE_BYTES = 128 * MIB  # deletes are still accepted above this
# A large cluster has a larger store.
LARGE_CLUSTER_NODES, LARGE_STORE_BYTES = 500, 160 * MIB
STAGED_BYTES = STORE_BYTES + STORE_BYTES // 2  # a staged restore is a whole dump, including keys and request results
RESTORE_PAUSE_SECONDS = 60.0  # the longest that user writes wait for the pre-restore backup and the swap
RESTORE_REVISIONS = 1_000_000  # a restore skips this many revisions, so that old ones are not mistaken for new
DECODED_OBJECTS = 65_536  # cached in decoded form (6 KiB for a pod); more than the pods that fit in the store
DECODED_BYTES = LARGE_STORE_BYTES  # of their JSON; a smaller cache would decode a full store again at every scan
CONVERTED_OBJECTS, CONVERTED_BYTES = 2_048, 16 * MIB  # cached in another API version; the bytes count both forms
HISTORY_CHANGES = 16_384  # watchers that are further behind must list again
HISTORY_BYTES = 64 * MIB  # old versions of objects; large objects that change often would use gigabytes
REQUEST_IDS_KEPT = 16_384  # a retry after this many commands may be applied twice
WATCH_BUFFER_CHANGES = 1_024  # the most changes that a watcher receives in one batch
LIST_PAGE_MAX = 10_000
LIST_CONTINUE_SECONDS = 450  # from a list's first page to its last; Kubernetes compacts after 5 to 10 minutes

# -- Raft ---------------------------------------------------------------------------------------------
ELECTION_SECONDS_MIN = 1.0
ELECTION_SECONDS_MAX = 2.0
APPEND_PERIOD_SECONDS = 0.2
APPEND_PERIOD_IDLE_SECONDS = 0.5  # heartbeat interval when idle; every second heartbeat wakes with periodic tasks
COMMIT_NOTICE_DELAY_SECONDS = 0.002  # how long a new commit index waits to be sent along with an entry
FOLLOWER_LAG_SECONDS = 0.01  # how long a busy leader batches entries for followers outside its fastest majority
LEADER_FALLBACK_SECONDS = 2.0  # a leader steps down after this long without responses from a majority
RAFT_PEER_QUEUE_MESSAGES = 2_000  # on overflow, the peer is disconnected and catches up after reconnecting
COMMANDS_IN_TICK = 4
APPLY_BYTES_IN_TICK = 512 * KIB  # committed entries applied per tick, which delays heartbeats by about 20 ms
LOG_ENTRIES_BEFORE_SNAPSHOT = 20_000
LOG_ENTRIES_KEPT_AFTER_SNAPSHOT = 10_000
SNAPSHOT_CHUNK_BYTES = 256 * KIB
LOG_BYTES_BEFORE_SNAPSHOT = 64 * MIB  # the threshold is half the size of the state, between this and the next limit
LOG_BYTES_BEFORE_SNAPSHOT_MIN = 4 * MIB  # the log is also in memory
LOG_BYTES_KEPT_AFTER_SNAPSHOT = 16 * MIB  # a follower that is further behind gets the snapshot
LOG_BYTES_KEPT_MIN = 1 * MIB  # a small store keeps less: this plus an eighth of the size of the state
LOG_BYTES_UNSAFE = 32 * MIB  # entries waiting for a slow or full disk; above this, a follower accepts no more
JOURNAL_SEGMENT_BYTES = 8 * MIB  # old segments are deleted whole
DISK_RESERVE_BYTES = 200 * MIB  # at most a twentieth of the file system; see raft/health/disk_reserve.py
LOG_ENTRY_TXNS = 512
AUDIT_SECONDS = 600.0  # interval between comparisons of the masters' states
LEVEL_SETTLE_SECONDS = 600.0  # how long an upgrade of all masters can be rolled back; see raft/health/feature_level.py
LEVEL_WAIT_SECONDS = 3.0  # how long a write of a new kind waits for the feature level to be raised
AUDIT_SOON_SECONDS = 30.0  # interval after an election, and while states differ

# -- nodes ----------------------------------------------------------------------------------------------
RULES_SECONDS_MAX = 10.0  # the longest wait for the nodes to confirm their Service rules
RULES_SILENCE_SECONDS = 1.0  # after this, a node that does not respond is assumed to have loaded them
HEARTBEAT_SECONDS = 1.0
HEARTBEATS_PER_SECOND = 100  # of all nodes together; in a larger cluster, each node sends them less often
HEARTBEAT_SECONDS_MAX = 10.0  # as with a kubelet
NODE_LEASE_SECONDS = 5.0  # a node that is silent for this long is NotReady
NODE_RESTART_SECONDS = 20.0  # used instead if the worker has announced a restart
NODE_RECONNECT_SECONDS = 15.0  # a command waits for a disconnected worker until it has been silent for this long
# When a node has been silent for this long, another node announces its load balancer addresses. A heartbeat takes up to
# two periods to reach the leader. Including the write and its delivery to the other node, failover takes less than
# three seconds.
ANNOUNCER_SILENCE_SECONDS = 2.6
# A node that has had no response from a master for this long releases an address as soon as another node announces it.
ANNOUNCER_ALONE_SECONDS = 2.4
EVICTION_SECONDS = 3  # after NotReady; then its pods are replaced (tolerationSeconds overrides)
ANSWERING_EVICTION_SECONDS = 60  # used if the host still responds to pings: it is busy, or its worker has crashed
# The eviction delay, as in Kubernetes, for pods that no controller would replace. It also applies to the pods of a host
# that was off together with all masters, because it may take longer to boot than they did.
PATIENT_EVICTION_SECONDS = 300
PING_AFTER_SECONDS = 2.5  # after this much silence, other nodes ping the host
PING_SECONDS = 1.5  # a host that has not responded by then counts as down
NOT_READY_EVICTION_SECONDS = 300  # for a node that responds but is not ready, as in Kubernetes
STATUS_BATCH_PODS = 200
STATUS_BATCH_SECONDS = 0.1
PODS_PER_NODE = 110
PODMAN_CALLS_AT_ONCE = 8
PODMAN_CALL_SECONDS = 120  # the kubelet's runtimeRequestTimeout
PODMAN_QUEUE_SECONDS = 600  # how long a call may be queued before it starts
IMAGE_UNPACK_SECONDS = 600  # a pull reports no progress while a layer is unpacked
RESTART_BACKOFF_SECONDS_FIRST = 10
RESTART_BACKOFF_SECONDS_MAX = 300
RESTART_BACKOFF_RESET_SECONDS = 600
FULL_DISK_RETRY_SECONDS = 30  # so that pods start soon after space has been freed

USAGE_SECONDS = 10.0  # sampling interval for the resource usage of nodes and containers
USAGE_KEPT_SECONDS = 60.0  # a master discards older samples
USAGE_HISTORY_MINUTES = 1_440  # how long a worker keeps the usage history of its node and pods
USAGE_HISTORY_POINTS = 200_000  # across all nodes or pods in one response: about 4 MB

# -- volumes --------------------------------------------------------------------------------------------
VOLUME_COPY_SECONDS = 48 * 3_600  # one run of restic, tar or cp

# -- image builds ---------------------------------------------------------------------------------------
DOCKERFILE_BYTES = 128 * KIB  # also the limit of an ignore file
BUILD_FILES_CPU_SECONDS = 30  # for a child process of a daemon to interpret a Dockerfile and its ignore file
BUILD_CONTEXT_BYTES = 1_024 * MIB  # before compression; a larger directory usually lacks an ignore file
BUILD_CONTEXT_FILES = 200_000
BUILD_CONTEXT_DEPTH = 200
BUILD_CONTEXT_NAME_BYTES = 64 * MIB  # of all paths and link targets, which a worker holds in memory
BUILD_UPLOADS = 32  # contexts of one namespace that wait on a node
BUILD_UPLOAD_BYTES = 2_560 * MIB  # of those contexts
BUILD_DISK_BYTES = 20_480 * MIB  # of an untrusted build with its cache, unless its pod limits ephemeral-storage
BUILT_IMAGES = 500  # of one namespace; only administrators can build more
BUILT_IMAGE_BYTES = 20_480 * MIB  # of those images, with shared layers counted once
IMAGE_CONFIGURATION_BYTES = 4 * MIB  # the limit of Podman
BUILD_SECRETS_BYTES = 64 * KIB  # of all secrets of a build, which share one request with the Dockerfile
BUILD_SECONDS = 3_600  # from the end of its wait for other builds
BUILD_WAIT_SECONDS = 2 * BUILD_SECONDS  # outlasts a hung build of the same namespace
BUILD_HEAD_START_SECONDS = 90  # before another namespace's build starts beside a running one
BUILDS_AT_ONCE = 6  # on a node, each of another namespace
PREVIEW_BUILDS_AT_ONCE = 3  # of those, so that previews always leave room for production
SIBLING_PREVIEW_BUILDS_AT_ONCE = 2  # of those, for the previews of one namespace
BUILDS_WAITING = 32  # of one namespace on a node; each holds a stream of the node's connection
BUILD_PROCESSES = 2_048  # processes and threads
BUILD_HEARTBEAT_SECONDS = 10  # lets the client tell a quiet build from a dead master
BUILD_CACHE_BYTES = 10_240 * MIB  # across all namespaces on a node; checked after builds and every hour
BUILD_CACHE_PERCENT = 10  # of the disk, if that is less
OLD_BUILDS_PERCENT = 5  # of the disk, for the blobs of built images without a revision; Podman's copies double that
BUILD_CACHE_SECONDS = 14 * 86_400  # since the namespace's last build on the node
BUILT_IMAGE_KEEP_SECONDS = 6 * 3_600  # before its workload exists, an image may wait for a project's other builds

# -- logs of many pods, and of deleted ones ---------------------------------------------------------------
LOG_PODS = 500  # pods that may match when a merged log starts; more are rejected
LOG_WORKER_STREAMS = 128  # across all merged logs on one master, so that streams remain for exec on every connection
LOG_STREAMS_PER_FREE = 3  # streams that a user may hold per free stream: 96 for the first user, 24 for the next
LOG_MERGE_BYTES = 128 * KIB  # merge buffer per container or node, and the size of one message
LOG_LINE_BYTES = 1 * MIB  # a longer line is sent in parts
DELETED_LOG_PART_BYTES = 1 * MIB  # of lines in one file, before compression
DELETED_LOG_COPIES = 128  # long logs that wait to be copied on a node; of further ones, only the last part is kept
DELETED_LOGS_FILES = 20_000  # per node; their headers are in memory
DELETED_LOGS_READ = 100  # the most recently deleted pods of each node in one merged log

# -- the cluster's DNS, on each node ----------------------------------------------------------------------
DNS_IN_FLIGHT = 512  # queries waiting for an upstream server; further queries are dropped, and clients retry
DNS_CACHE_ENTRIES = 8_192
DNS_CACHE_BYTES = 4 * MIB  # of encoded responses, which use about five times as much memory
DNS_READY_ANSWERS = 2_048  # complete responses, cached for identical queries
DNS_TCP_CONNECTIONS = 128
DNS_TCP_IDLE_SECONDS = 10
DNS_SERVER_SECONDS = 1.5  # timeout before the next server is tried; clients usually wait 5 s
DNS_SERVER_REST_SECONDS = 10  # how long a server that did not respond is tried last

# -- dashboard ------------------------------------------------------------------------------
SESSION_IDLE_SECONDS = 3 * 86_400  # a browser that was closed over a weekend is still logged in
LOGIN_LINK_SECONDS = 15 * 60
LOGIN_LINKS = 2_000  # unused links on one master; above either limit, the oldest link expires
LOGIN_LINKS_PER_USER = 50
LOGOUTS_KEPT = 5_000  # within the last SESSION_IDLE_SECONDS; they are stored in one object
LOGOUTS_PER_USER = 200  # above either limit, a logout ends all of the user's logins
LIVE_WATCHES = 60  # distinct lists that the tabs of one browser may watch
LIVE_SECONDS = 300  # the browser must then reopen its stream, which fails with an expired credential

# -- what-if and git sources ---------------------------------------------------------------------------
WHATIF_SECONDS = 20  # after this, the response reports how far the simulation got
WHATIF_WRITES = 30_000  # writes to the copy of the state, which use memory; a new pod needs three
WHATIF_MEMORY_BYTES = 192 * MIB  # estimated size of those writes and the request
WHATIF_OBJECTS = 1_000  # per request
WHATIF_PODS_SHOWN = 2_000
WHATIF_AT_ONCE = 2  # concurrent copies on one master; further requests wait, as does a user's second
WHATIF_PER_USER = 3  # in progress or waiting; 429 above this
SOURCES = 100
SOURCES_PER_NAMESPACE = 20
SOURCES_AT_ONCE = 4  # being fetched and applied
SOURCE_TURN_SECONDS = 30  # a longer sync lets waiting sources go first; each of its objects can take a minute
SOURCE_RETRY_SECONDS, SOURCE_RETRY_SECONDS_MAX = 5, 300  # after an unexpected error; doubles each time
SOURCE_PAUSE_SECONDS = 2  # minimum interval between two syncs of one source
SOURCE_EVERY_SECONDS_MIN = 10
SOURCE_FETCH_SECONDS = 60
SOURCE_FETCH_BYTES = 64 * MIB  # one commit of the whole repository, as git sends it
SOURCE_RENDER_SECONDS = 90  # includes downloads
SOURCE_TEXT_BYTES = 4 * MIB  # all manifests below the path
COMMIT_PROJECT_BYTES = 2 * MIB  # a pushed Compose project with its mounted files, compressed
SOURCE_OBJECTS = 1_000

# -- notifications ------------------------------------------------------------------------------------
CHANNELS = 200  # every check for problems iterates over all channels
CHANNELS_PER_NAMESPACE = 10
NOTIFICATION_SECONDS = 15  # per attempt, from name resolution to the response

# -- events ---------------------------------------------------------------------------------
EVENT_KEEP_SECONDS = 3_600  # Kubernetes keeps events for an hour too
EVENTS_KEPT = 5_000

# -- change history: in each master's memory and on its disk, outside the store -----------------------------
REVISIONS_KEEP_SECONDS = 7 * 86_400  # also applies to notes
REWIND_SECONDS = REVISIONS_KEEP_SECONDS  # snapshots, backups and built images stay as long as the objects
PERIODIC_SNAPSHOT_SECONDS = 300
BACKUP_PAUSE_SECONDS = 30  # for the last pass over a volume without snapshots
RESTORE_POINT_PAUSE_SECONDS = 3  # after this, a node resumes the containers by itself
REVISIONS_KEPT = 30_000
REVISIONS_BYTES = 64 * MIB  # an update counts both the old and the new object
REVISIONS_PER_OBJECT = 100
REVISIONS_BYTES_PER_OBJECT = 8 * MIB  # two updates of the largest object
NOTES_KEPT = 50_000  # on timelines: placements, restarts, events
NOTES_BYTES = 16 * MIB
NOTES_PER_OBJECT = 500

# Across all routes of one Gateway, counted per listener and host. The leader expands them on every change.
GATEWAY_MATCHES = 20_000

assert OBJECT_BYTES < OBJECT_BYTES_DATA < TXN_BYTES < LOG_ENTRY_BYTES < APPEND_BATCH_BYTES <= RPC_FRAME_BYTES
# A frame holds up to half an entry of messages plus one more message, whose entry holds up to half an entry plus one
# more transaction.
assert LOG_ENTRY_BYTES + TXN_BYTES + 64 * KIB < RPC_FRAME_BYTES
assert LARGE_STORE_BYTES + STORE_BYTES // 4 <= STAGED_BYTES
assert OBJECT_BYTES_DATA < HTTP_BODY_BYTES
assert HTTP_BODIES_BYTES_PER_ACCOUNT + HTTP_CONNECTIONS * HTTP_UNCHARGED_BODY_BYTES < HTTP_BODIES_BYTES
assert 4 * REVISIONS_BYTES < HTTP_MEMORY_BYTES_PER_ACCOUNT
assert PROXY_REQUESTS_PER_NODE < RPC_STREAMS_PER_CONNECTION
assert LOG_WORKER_STREAMS < RPC_STREAMS_PER_CONNECTION
assert 2 * (LOG_LINE_BYTES + LOG_MERGE_BYTES) < RPC_FRAME_BYTES
assert HTTP_REQUESTS_PER_USER < PROPOSALS_IN_FLIGHT
assert HTTP_STREAMS_PER_USER < HTTP_STREAMS_PER_NODE < HTTP_STREAMS_FREE < HTTP_CONNECTIONS
assert 3 * HEARTBEAT_SECONDS <= NODE_LEASE_SECONDS
assert 2 * HEARTBEAT_SECONDS < ANNOUNCER_ALONE_SECONDS < ANNOUNCER_SILENCE_SECONDS < NODE_LEASE_SECONDS
# A node's pods are replaced only after two failed pings.
assert PING_AFTER_SECONDS + HEARTBEAT_SECONDS + 2 * (PING_SECONDS + 0.5) < NODE_LEASE_SECONDS + EVICTION_SECONDS
assert 3 * APPEND_PERIOD_SECONDS < ELECTION_SECONDS_MIN
assert APPEND_PERIOD_SECONDS <= APPEND_PERIOD_IDLE_SECONDS <= ELECTION_SECONDS_MIN / 2
assert ELECTION_SECONDS_MIN < ELECTION_SECONDS_MAX <= LEADER_FALLBACK_SECONDS
assert LOG_ENTRIES_KEPT_AFTER_SNAPSHOT < LOG_ENTRIES_BEFORE_SNAPSHOT
