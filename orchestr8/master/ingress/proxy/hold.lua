-- Makes a request wait while its Service is held. Use `http-request lua.hold CLUSTER_IP` after tracking the Service
-- with sc1, whose number of current requests is then the request's position in the queue.
--
-- Each thread has its own copy of this script, because HAProxy 2.6 cannot run shared and per-thread Lua for the same
-- request. hold_map.lua maintains the map from each held Service to the limit of its queue.

local POLL_MILLISECONDS = 100
local WAIT_SECONDS_MAX = tonumber(os.getenv("HOLD_SECONDS")) or 60
local SPACING_MILLISECONDS = 4 -- between released requests, so that they do not overflow a new server's listen queue
local ROOMY_BYTES = 28 * 1024 -- a longer request may have filled its buffer, which also stops HAProxy from reading
local limits = Map.new("held.map", Map._str)
local last_held_at = {} -- when any request last found each Service held, which approximates the end of its hold

local function reject(txn)
    local reply = txn:reply({ status = 503, body = "The application is restarting. Try again shortly.\n" })
    reply:add_header("content-type", "text/plain")
    reply:add_header("cache-control", "no-cache")
    reply:add_header("retry-after", "5")
    reply:add_header("connection", "close") -- the rest of an upload must not be read as a request
    txn:done(reply)
end

-- A client that has given up may repeat its request, so the first one must not be sent later.
local function has_client_left(txn)
    return not txn.req:may_recv() and txn.req:input() < ROOMY_BYTES
end

local function now_milliseconds()
    local now = core.now()
    return now.sec * 1000 + now.usec // 1000
end

-- A request leaves `delay` after the hold's end, so it need not check more often than that. If all requests polled at
-- the same rate, a long queue would take the CPU that the new pod needs to start.
core.register_action("hold", { "http-req" }, function(txn, address)
    local position, deadline = txn.f:sc1_conn_cur(), now_milliseconds() + WAIT_SECONDS_MAX * 1000
    local delay = POLL_MILLISECONDS + position * SPACING_MILLISECONDS
    local limit = limits:lookup(address)
    while limit do
        local now = now_milliseconds()
        last_held_at[address] = now
        if position > tonumber(limit) or now >= deadline then
            return reject(txn)
        end
        core.msleep(math.min(delay, deadline - now))
        local remaining = last_held_at[address] + delay - now_milliseconds()
        if remaining > 0 and not limits:lookup(address) then -- in HAProxy 3.0, a sleep of 0 ms never ends
            core.msleep(remaining)
        end
        if has_client_left(txn) then
            return reject(txn)
        end
        limit = limits:lookup(address)
    end
    txn:set_var("txn.was_held", true)
end, 1)
