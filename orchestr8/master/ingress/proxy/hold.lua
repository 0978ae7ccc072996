-- Makes a request wait while its Service is held. Use `http-request lua.hold CLUSTER_IP` after tracking the Service
-- with sc1, whose number of current requests is then the request's position in the queue.
--
-- Each thread has its own copy of this script, because HAProxy 2.6 cannot run shared and per-thread Lua for the same
-- request. hold_map.lua maintains the map from each held Service to the limit of its queue.

local POLL_MILLISECONDS, POLL_MILLISECONDS_MAX = 100, 1000
local POLLS_PER_WAIT = 20 -- so polling lengthens a long wait by at most 5%
local WAIT_SECONDS_MAX = tonumber(os.getenv("HOLD_SECONDS")) or 60
local SPACING_MILLISECONDS = 4 -- between released requests, so that they do not overflow a new server's listen queue
local ROOMY_BYTES = 28 * 1024 -- a longer request may have filled its buffer, which also stops HAProxy from reading
-- The first snapshot may be older than the connection, and the kernel can skip a row while its table changes.
local SNAPSHOTS_TO_MISS = 3
local SOCKETS_PER_YIELD = 100
local SOCKETS_PER_MILLISECOND = 20 -- a larger snapshot is used for longer, which bounds the share of CPU time
local CLAIM_MILLISECONDS = 1000
local snapshots, claimed_until = {}, {} -- by the path of the kernel's table of TCP sockets
local limits = Map.new("held.map", Map._str)
local next_poll_at = {} -- for the head of each Service's queue

-- Returns nil unless the Service is held. The entry of one that is only watched is not a number.
local function queue_limit(address)
    return tonumber(limits:lookup(address) or "")
end

local function reject(txn)
    local reply = txn:reply({ status = 503, body = "The application is restarting. Try again shortly.\n" })
    reply:add_header("content-type", "text/plain")
    reply:add_header("cache-control", "no-cache")
    reply:add_header("retry-after", "5")
    reply:add_header("connection", "close") -- the rest of an upload must not be read as a request
    txn:done(reply)
end

local function now_milliseconds()
    local now = core.now()
    return now.sec * 1000 + now.usec // 1000
end

-- A client that has given up may repeat its request, so the first one must not be sent later. HAProxy notices a closed
-- HTTP/2 stream, but since 2.9 (and its backports) it does not watch an HTTP/1 connection while the request waits.
local function has_input_closed(txn)
    return not txn.req:may_recv() and txn.req:input() < ROOMY_BYTES
end

local function pack_groups(text)
    local bytes = ""
    for group in text:gmatch("[^:]+") do
        local octets = { group:match("^(%d+)%.(%d+)%.(%d+)%.(%d+)$") }
        bytes = bytes .. (#octets > 0 and string.char(table.unpack(octets)) or (">I2"):pack(tonumber(group, 16)))
    end
    return bytes
end

local function pack_address(address)
    local head, tail = address:match("^(.*)::(.*)$")
    if not head then
        return pack_groups(address)
    end
    head, tail = pack_groups(head), pack_groups(tail)
    return head .. ("\0"):rep(16 - #head - #tail) .. tail
end

-- Returns the kernel's table for the client's connection, and the local port and remote endpoint as that table spells
-- them. The port comes from the frontend's name, because HAProxy reports the destination from before any NAT.
local function locate_client(txn)
    local address, port = txn.f:fc_src(), txn.f:fc_src_port()
    if not address then -- an inner frontend, to which the outer one has passed the endpoint
        address, port = txn.f:fc_pp_unique_id():match("^(.+):(%d+)$")
    end
    local bytes = pack_address(address)
    local words = bytes:gsub("....", function(word) return ("%08X"):format((("=I4"):unpack(word))) end)
    local connection = ("%04X %s:%04X"):format(txn.f:fe_name():match("%d+$"), words, port)
    return #bytes == 4 and "/proc/net/tcp" or "/proc/net/tcp6", connection
end

-- Returns the established connections, and when to read them again. `established` is nil if the table is not
-- available. The function yields often, so that it does not stall the thread's other requests.
local function read_snapshot(path)
    local file, established, count = io.open(path), {}, 0
    if file then
        for line in file:lines() do
            local connection = line:match("^ *%d+: %x+:(%x+ %S+) 01 ")
            if connection then
                established[connection] = true
            end
            count = count + 1
            if count % SOCKETS_PER_YIELD == 0 then
                core.yield()
            end
        end
        file:close()
    end
    local lifetime = POLL_MILLISECONDS + count // SOCKETS_PER_MILLISECOND
    local has_sockets = count > 1 -- the first line is a header
    return { established = has_sockets and established or nil, expires_at = now_milliseconds() + lifetime }
end

-- One request reads the table for all of its thread. Its claim expires, because HAProxy may abort it at any yield.
local function current_snapshot(path)
    while not snapshots[path] or now_milliseconds() >= snapshots[path].expires_at do
        if now_milliseconds() >= (claimed_until[path] or 0) then
            claimed_until[path] = now_milliseconds() + CLAIM_MILLISECONDS
            snapshots[path] = read_snapshot(path)
            claimed_until[path] = nil
            break
        end
        core.msleep(SPACING_MILLISECONDS)
    end
    return snapshots[path]
end

-- Asks the kernel, which knows about a closed connection even if HAProxy does not read from it.
local function has_disconnected(txn)
    local path, connection = locate_client(txn)
    for attempt = 1, SNAPSHOTS_TO_MISS do
        local snapshot = current_snapshot(path)
        if not snapshot.established or snapshot.established[connection] then
            return false
        end
        if attempt < SNAPSHOTS_TO_MISS then
            core.msleep(math.max(snapshot.expires_at - now_milliseconds(), 0) + 1)
        end
    end
    return true
end

-- A request polls `delay` after the head of its queue, so the requests leave in order. Polling slows down as the queue
-- grows and ages, or it would take the CPU that the new pod needs to start.
core.register_action("hold", { "http-req" }, function(txn, address)
    local position, arrived_at = txn.f:sc1_conn_cur(), now_milliseconds()
    local delay, deadline = position * SPACING_MILLISECONDS, arrived_at + WAIT_SECONDS_MAX * 1000
    local limit = queue_limit(address)
    txn:set_var("txn.is_waiting", true)
    while limit do
        local now = now_milliseconds()
        local pause = math.min(math.max((now - arrived_at) // POLLS_PER_WAIT, POLL_MILLISECONDS), POLL_MILLISECONDS_MAX)
        next_poll_at[address] = math.max(next_poll_at[address] or 0, now + pause)
        if position > limit or now >= deadline then
            return reject(txn)
        end
        core.msleep(math.min(next_poll_at[address] + delay, deadline) - now)
        local remaining = next_poll_at[address] + delay - now_milliseconds()
        if remaining > 0 and not queue_limit(address) then -- in HAProxy 3.0, a sleep of 0 ms never ends
            core.msleep(remaining)
        end
        if has_input_closed(txn) then
            return reject(txn)
        end
        limit = queue_limit(address)
        if not limit then
            if has_disconnected(txn) or has_input_closed(txn) then
                return reject(txn)
            end
            limit = queue_limit(address) -- the check can take long enough for another hold to begin
        end
    end
    txn:unset_var("txn.is_waiting")
    txn:set_var("txn.was_held", true)
end, 1)
