"""Define every bound of the system, with its unit and reason. The relations between bounds are asserted on import.

What is not bounded here is bounded by one of these. A bound that an operator may change is a default in config.py.
"""

from __future__ import annotations

KIB = 1024
MIB = 1024 * KIB

# -- the wire between our own processes ---------------------------------------------------------------
RPC_FRAME_BYTES = 4 * MIB  # the length is read before the body; a longer frame closes the connection
RPC_FRAME_BYTES_BEFORE_LOGIN = 64 * KIB  # a peer without a certificate may only ask to join
RPC_MAX_ARRAY_ITEMS = 65_536  # msgpack: a 4 MiB frame of empty maps would grow 70-fold in memory
RPC_MAX_MAP_ITEMS = 4_096
RPC_MAX_DEPTH = 32
RPC_STREAMS_PER_CONNECTION = 256
RPC_STREAMS_UNANNOUNCED = 64  # all that the first release takes; a peer that takes more says so
RPC_STREAM_WINDOW_MESSAGES = 64  # the sender waits when the other side has not read this many
RPC_STREAM_WINDOW_BYTES = 1 * MIB  # 64 messages of 4 MiB would be 256 MiB a stream
RPC_CALLS_IN_FLIGHT = 256
RPC_CALL_SECONDS_MAX = 300
RPC_HANDSHAKE_SECONDS = 10
RPC_CONNECT_SECONDS = 3  # the kernel repeats a lost SYN after 1 s, then ever more rarely: a new attempt is quicker
RPC_UNACKNOWLEDGED_SECONDS = 3  # likewise for data: a connection that has stalled is dropped and made anew
RPC_KEEPALIVE_SECONDS = 10  # a silent peer is pinged; three pings without an answer close the connection
RPC_OUTBOX_BYTES = 1 * MIB  # unsent bytes per connection; above, callers and senders wait
RPC_CONTROL_BYTES = 64 * KIB  # unsent answers to a peer's pings; a peer that asks and never reads is cut off
RPC_CONNECTIONS = 2_048  # per master; above: refused at once
RPC_UNAUTHENTICATED_CONNECTIONS = 256  # connections without a client certificate so far; above: one of them is closed
RPC_ANONYMOUS_SECONDS = 30  # a peer without a certificate has this long to join

# -- the HTTP API -----------------------------------------------------------------------------------
HTTP_BODY_BYTES = 3 * MIB  # 413 above; Kubernetes allows 3 MiB as well
HTTP_HEADER_BYTES = 64 * KIB
HTTP_HEADER_SECONDS = 10  # the TLS handshake and the headers must be done by then (slowloris)
HTTP_WRITE_SECONDS = 30  # a client that stops reading is cut off
HTTP_IDLE_SECONDS = 300
HTTP_CONNECTIONS = 4_000  # above: 429 at once
HTTP_UNAUTHENTICATED_CONNECTIONS = 256  # connections without a valid credential so far; above: one of them is closed
HTTP_BODIES_BYTES = 64 * MIB  # request bodies held at the same time for all clients; 429 above
HTTP_BODY_SECONDS = 60  # a body must have arrived by then
HTTP_REQUEST_SECONDS = 60  # then 504, as in Kubernetes: a small host can be busy for long
NO_LEADER_SECONDS = 5  # a request that needs a leader and finds none is refused then, and can go to another master
HTTP_REQUESTS_PER_USER = 512  # under way at one master; above: 429 for that user, at once
HTTP_QUEUE_PER_USER = 50  # waiting for their turn to compute; above: 429 at once
HTTP_QUEUE_SECONDS = 5  # then 429 as well
HTTP_ROUND_SECONDS = 0.01  # requests compute so long before the event loop serves heartbeats and everything else again
HTTP_INLINE_BYTES = 16 * KIB  # larger bodies are processed in a thread: that may take some 20 ms
HTTP_LONG_LIST_OBJECTS = 500  # longer lists wait in the queue for bulk requests
HTTP_STREAMS_PER_USER = 100  # watches, logs and connections into pods that each user can always have at one master
HTTP_STREAMS_PER_NODE = 200
HTTP_STREAMS_FREE = 2_000  # of all users together; until then a user may have more than his share
HTTP_CLOSE_SECONDS = 2  # how long the server waits for a connection to close
HTTP_SOCKET_MESSAGE_BYTES = 1 * MIB
FIELD_ERRORS = 100  # messages about one body; whoever corrects these sees the rest
PORT_FORWARD_CONNECTIONS = 32  # of one client at once; further ones wait: a worker's connection has 64 streams for all
PROXY_REQUESTS_PER_NODE = 32  # under way through one master; further ones wait for a connection
PROXY_CONNECT_SECONDS = 15  # then 503; a pod's answer may take as long as its client waits
PORT_FORWARD_WAITING = 256  # under way or waiting, of one client; above: refused
WATCH_SECONDS = 3_600  # a watch without a timeout of its own ends then, and its client starts another
WATCH_BOOKMARK_SECONDS = 60  # how often a quiet watch is told its current revision
YAML_BYTES = 256 * KIB  # clients turn YAML into JSON themselves; parsing it is slow
YAML_NODES = 20_000
SECONDS_MAX = 2**31 - 1  # the longest duration in an object: 68 years, so that adding it to the time still gives a date
JSON_DEPTH = 56  # 400 above: deep nesting exhausts the stack. Schemas of custom kinds are the deepest that people send
STORED_JSON_DEPTH = 64  # must never change: masters of two versions must refuse the same objects
RULES_CPU_SECONDS = 1.0  # for all rules of a custom object; a usual rule takes some microseconds

AUDIT_WAITING = 10_000  # audit entries that wait for the disk; above: counted and dropped
AUDIT_FILE_BYTES = 50 * MIB
AUDIT_FILES = 10
AUDIT_SEARCH_BYTES = 32 * MIB  # of its log a master searches for one request; the answer says where to go on

# -- objects and the store ----------------------------------------------------------------------------
OBJECT_BYTES = 1_536 * KIB  # what Kubernetes' store takes in one request
OBJECT_BYTES_DATA = 1_792 * KIB  # Secret and ConfigMap: 1 MiB of data, which base64 makes a third longer, and metadata
# The largest object and what is written with it. Only the master that proposes checks this, so older ones apply it too.
TXN_BYTES = 1_920 * KIB
TXN_WRITES = 1_024
LOG_ENTRY_BYTES = 2 * MIB  # one batch of transactions; stays below the append batch of the log
APPEND_BATCH_BYTES = 4 * MIB
MASTERS = 9  # of which at most seven usefully vote
MEMBER_LAG_ENTRIES = 1_000  # a learner that is no further behind may become a voter
MEMBER_CHANGES_WAITING = 16  # at the leader, behind the one under way; above: TooManyRequests
PROPOSALS_IN_FLIGHT = 1_024  # above: 429 at once, not a hidden queue
ROLE_CASES = 100_000  # compared to find out whether the author of a role has all its rights himself: some 30 ms
STORE_OBJECTS = 100_000
STORE_BYTES = 128 * MIB  # deletes still pass above it
STAGED_BYTES = STORE_BYTES + STORE_BYTES // 2  # a restore under way holds a whole dump with its keys and requests
RESTORE_PAUSE_SECONDS = 60.0  # users' writes wait at most so long for the backup before a restore, and for its swap
RESTORE_REVISIONS = 1_000_000  # a restore jumps so far ahead that no earlier revision can be taken for a later one
DECODED_OBJECTS = 16_384  # kept decoded (a pod takes 6 KiB); the others are decoded whenever they are read
HISTORY_CHANGES = 16_384  # watchers that are further behind must list again
HISTORY_BYTES = 64 * MIB  # of old versions of objects; large ones that change often would take gigabytes
REQUEST_IDS_KEPT = 16_384  # a retry older than this many commands may apply twice
WATCH_BUFFER_CHANGES = 1_024  # a slower watcher is told Expired
LIST_PAGE_MAX = 10_000
LIST_CONTINUE_SECONDS = 450  # from a list's first page to its last; Kubernetes compacts after 5 to 10 minutes

# -- Raft ---------------------------------------------------------------------------------------------
ELECTION_SECONDS_MIN = 1.0
ELECTION_SECONDS_MAX = 2.0
APPEND_PERIOD_SECONDS = 0.2
APPEND_PERIOD_IDLE_SECONDS = 0.5  # while nothing is written; every second one shares its wake-up with periodic tasks
COMMIT_NOTICE_DELAY_SECONDS = 0.002  # a new commit index waits so long for an entry to be sent with
FOLLOWER_LAG_SECONDS = 0.01  # entries gather so long for a follower that a busy leader's majority does not need
LEADER_FALLBACK_SECONDS = 2.0  # a leader that hears from no majority for this long steps down
RAFT_PEER_QUEUE_MESSAGES = 2_000  # full: the peer is disconnected and catches up anew
COMMANDS_IN_TICK = 4
APPLY_BYTES_IN_TICK = 512 * KIB  # of committed entries applied before the next heartbeat may leave: some 20 ms
LOG_ENTRIES_BEFORE_SNAPSHOT = 20_000
LOG_ENTRIES_KEPT_AFTER_SNAPSHOT = 10_000
SNAPSHOT_CHUNK_BYTES = 256 * KIB
LOG_BYTES_BEFORE_SNAPSHOT = 64 * MIB  # or as large as the state, but at least:
LOG_BYTES_BEFORE_SNAPSHOT_MIN = 16 * MIB
LOG_BYTES_KEPT_AFTER_SNAPSHOT = 16 * MIB  # a follower that is further behind gets the snapshot
LOG_BYTES_KEPT_MIN = 4 * MIB  # in a small store less is kept: a quarter of the state and this
LOG_BYTES_UNSAFE = 32 * MIB  # entries that wait for a slow or full disk; above, a follower takes no more
JOURNAL_SEGMENT_BYTES = 8 * MIB  # old segments are deleted whole
DISK_RESERVE_BYTES = (
    200 * MIB
)  # kept free for bad days, on small file systems a twentieth of them; see raft/health/disk_reserve.py
LOG_ENTRY_TXNS = 512
AUDIT_SECONDS = 600.0  # between two comparisons of the masters' states
LEVEL_SETTLE_SECONDS = 600.0  # how long an upgrade of all masters can be taken back; see raft/health/feature_level.py
LEVEL_WAIT_SECONDS = 3.0  # a write of a new kind waits so long for the masters to agree that all of them know it
AUDIT_SOON_SECONDS = 30.0  # after a master has become leader, and while states differ

# -- nodes ----------------------------------------------------------------------------------------------
HEARTBEAT_SECONDS = 1.0
NODE_LEASE_SECONDS = 5.0  # a node that is silent for this long is NotReady
NODE_RESTART_SECONDS = 20.0  # unless its worker has announced that it only restarts
# When a node is silent for so long another one announces its load balancers' addresses. A heartbeat takes up to two
# periods to reach the leader; with the write and the way to the other node the change takes less than three seconds.
ANNOUNCER_SILENCE_SECONDS = 2.6
# A node that no master answers this long gives an address up as soon as it hears another node announce it.
ANNOUNCER_ALONE_SECONDS = 2.4
EVICTION_SECONDS = 3  # after NotReady; then its pods are replaced (tolerationSeconds overrides)
ANSWERING_EVICTION_SECONDS = 60  # when the host still answers others: it is busy, or its worker has crashed
# Pods that nobody replaces wait so long, and so do those of a host that was off together with all masters: it may take
# longer to boot than they did. As in Kubernetes.
PATIENT_EVICTION_SECONDS = 300
PING_AFTER_SECONDS = 2.5  # of silence; then other nodes ping the host
PING_SECONDS = 1.5  # a host that has not answered by then counts as down
NOT_READY_EVICTION_SECONDS = 300  # a node that answers but is not ready keeps its pods so long, as in Kubernetes
STATUS_BATCH_PODS = 200
STATUS_BATCH_SECONDS = 0.1
PODS_PER_NODE = 110
PODMAN_CALLS_AT_ONCE = 8
PODMAN_CALL_SECONDS = 120  # the kubelet's runtimeRequestTimeout
PODMAN_QUEUE_SECONDS = 600  # how long a call may wait for its turn before that
IMAGE_UNPACK_SECONDS = 600  # a pull reports no progress while its last layer is unpacked
RESTART_BACKOFF_SECONDS_FIRST = 10
RESTART_BACKOFF_SECONDS_MAX = 300
RESTART_BACKOFF_RESET_SECONDS = 600
FULL_DISK_RETRY_SECONDS = 30  # so that pods start soon after somebody has freed space

USAGE_SECONDS = 10.0  # between two samples of what nodes and containers use
USAGE_KEPT_SECONDS = 60.0  # a master forgets a sample that is older
USAGE_HISTORY_MINUTES = 1_440  # a worker remembers so long what it and its pods used
USAGE_HISTORY_POINTS = 200_000  # of all nodes or pods in one answer: some 4 MB

# -- logs of many pods, and of deleted ones ---------------------------------------------------------------
LOG_PODS = 500  # that match when a merged log begins; above: refused
LOG_WORKER_STREAMS = 128  # of all merged logs at one master, so that exec finds a stream on every connection
LOG_STREAMS_PER_FREE = 3  # a user may have so many for each that is still free: the first 96, the next 24
LOG_MERGE_BYTES = 128 * KIB  # of lines that wait to be merged, for each container or node; and of one message
LOG_LINE_BYTES = 1 * MIB  # a longer line is passed on in parts
DELETED_LOG_BYTES = 1 * MIB  # the end of the logs of all containers of a deleted pod
DELETED_LOG_SECONDS = 24 * 3_600
DELETED_LOGS_BYTES = 256 * MIB  # of all deleted pods of a node
DELETED_LOGS_PODS = 1_000
DELETED_LOGS_READ = 100  # pods of one node in one merged log, the newest

# -- the cluster's DNS, on each node ----------------------------------------------------------------------
DNS_IN_FLIGHT = 512  # queries that wait for an upstream server; above: unanswered, and the client asks again
DNS_CACHE_ENTRIES = 8_192
DNS_CACHE_BYTES = 4 * MIB  # of encoded answers, which take some five times as much memory
DNS_READY_ANSWERS = 2_048  # complete answers, kept for identical queries
DNS_TCP_CONNECTIONS = 128
DNS_TCP_IDLE_SECONDS = 10
DNS_SERVER_SECONDS = 1.5  # of silence, then the next server is asked; clients wait 5 s as a rule
DNS_SERVER_REST_SECONDS = 10  # a server that did not answer is asked last for so long

# -- dashboard ------------------------------------------------------------------------------
SESSION_IDLE_SECONDS = 3 * 86_400  # a browser that was closed over a weekend is still logged in
LOGIN_LINK_SECONDS = 15 * 60
LOGIN_LINKS = 2_000  # unspent ones at one master; beyond either limit the oldest ends
LOGIN_LINKS_PER_USER = 50
LOGOUTS_KEPT = 5_000  # of the last SESSION_IDLE_SECONDS; they are one object
LOGOUTS_PER_USER = 200
LIVE_WATCHES = 60  # different lists that all tabs of one browser follow
LIVE_SECONDS = 300  # then the browser opens its stream again, which it cannot with an expired credential

# -- what-if and git sources ---------------------------------------------------------------------------
WHATIF_SECONDS = 20  # then the answer says how far the copy came
WHATIF_WRITES = 30_000  # to the copy, whose memory they take; a new pod needs three
WHATIF_OBJECTS = 1_000  # in one question
WHATIF_PODS_SHOWN = 2_000
WHATIF_AT_ONCE = 2  # copies on one master; further questions wait, and so does a user's second
WHATIF_PER_USER = 3  # under way or waiting; above: 429
SOURCES = 100
SOURCES_PER_NAMESPACE = 20
SOURCES_AT_ONCE = 4  # being fetched and applied
SOURCE_PAUSE_SECONDS = 2  # between two runs of one source, however often it is woken
SOURCE_EVERY_SECONDS_MIN = 10
SOURCE_FETCH_SECONDS = 60
SOURCE_FETCH_BYTES = 64 * MIB  # one commit of the whole repository, as git sends it
SOURCE_TEXT_BYTES = 4 * MIB  # all manifests below the path
SOURCE_OBJECTS = 1_000

# -- notifications ------------------------------------------------------------------------------------
CHANNELS = 200  # each look at the problems goes through all of them
CHANNELS_PER_NAMESPACE = 10
NOTIFICATION_SECONDS = 15  # for one try, from resolving the name to the answer

# -- events ---------------------------------------------------------------------------------
EVENT_KEEP_SECONDS = 3_600  # Kubernetes keeps events for an hour too
EVENTS_KEPT = 5_000

# -- what changed: in the memory and on the disk of each master, beside the store ---------------------------
REVISIONS_KEEP_SECONDS = 7 * 86_400  # also of notes
REVISIONS_KEPT = 30_000
REVISIONS_BYTES = 64 * MIB  # an update counts with the object before and after
REVISIONS_PER_OBJECT = 100
REVISIONS_BYTES_PER_OBJECT = 8 * MIB  # two updates of the largest object
NOTES_KEPT = 50_000  # on timelines: placements, restarts, events
NOTES_BYTES = 16 * MIB
NOTES_PER_OBJECT = 500

# Of all routes of one Gateway, counted for each listener and host: the leader writes them out at each change.
GATEWAY_MATCHES = 20_000

assert OBJECT_BYTES < OBJECT_BYTES_DATA < TXN_BYTES < LOG_ENTRY_BYTES < APPEND_BATCH_BYTES <= RPC_FRAME_BYTES
# A frame holds messages up to half an entry and one more, whose entry holds as much and one transaction more.
assert LOG_ENTRY_BYTES + TXN_BYTES + 64 * KIB < RPC_FRAME_BYTES
assert OBJECT_BYTES_DATA < HTTP_BODY_BYTES
assert PROXY_REQUESTS_PER_NODE < RPC_STREAMS_UNANNOUNCED
assert LOG_WORKER_STREAMS < RPC_STREAMS_PER_CONNECTION
assert 2 * (LOG_LINE_BYTES + LOG_MERGE_BYTES) < RPC_FRAME_BYTES
assert HTTP_REQUESTS_PER_USER < PROPOSALS_IN_FLIGHT
assert HTTP_STREAMS_PER_USER < HTTP_STREAMS_PER_NODE < HTTP_STREAMS_FREE < HTTP_CONNECTIONS
assert 3 * HEARTBEAT_SECONDS <= NODE_LEASE_SECONDS
assert 2 * HEARTBEAT_SECONDS < ANNOUNCER_ALONE_SECONDS < ANNOUNCER_SILENCE_SECONDS < NODE_LEASE_SECONDS
# A node's pods are replaced only after two pings in vain.
assert PING_AFTER_SECONDS + HEARTBEAT_SECONDS + 2 * (PING_SECONDS + 0.5) < NODE_LEASE_SECONDS + EVICTION_SECONDS
assert 3 * APPEND_PERIOD_SECONDS < ELECTION_SECONDS_MIN
assert APPEND_PERIOD_SECONDS <= APPEND_PERIOD_IDLE_SECONDS <= ELECTION_SECONDS_MIN / 2
assert ELECTION_SECONDS_MIN < ELECTION_SECONDS_MAX <= LEADER_FALLBACK_SECONDS
assert LOG_ENTRIES_KEPT_AFTER_SNAPSHOT < LOG_ENTRIES_BEFORE_SNAPSHOT
