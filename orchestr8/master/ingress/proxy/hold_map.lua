-- Keeps the held Services in a map, each with the number of requests that may wait for it, and reports on them.
--
-- The node's worker writes the file `holds` (worker/agent/node/request_holds.py). Each line has a cluster IP, its
-- namespace, the Unix time at which the hold expires and, if the worker waits for a report, the addresses of the
-- servers. A file reaches the processes of earlier configurations too, which the admin socket does not.
--
-- A Service that may sleep has a line with `awake` or `asleep` in place of the time. Its requests are reported, and
-- while it is asleep, they are held without an expiry.

local DIRECTORY = (os.getenv("RUN") or "."):gsub("/process%-%d+$", "")
local MAP, TABLE = "held.map", "held"
local POLL_MILLISECONDS, NEW_HOLD_MILLISECONDS = 100, 15
local requests_max = tonumber(os.getenv("HOLD_REQUESTS_MAX")) or 4000 -- of all Services; one may use half

local USE_REPORT_MILLISECONDS = 1000 -- while a Service stays in use

local published = {} -- the contents of the map
local file_text, timed, sleepy = "", {}, {}

-- Returns whether the file has changed. It is parsed only then, because it may list hundreds of sleeping Services.
local function read_file()
    local file = io.open(DIRECTORY .. "/holds")
    local text = file and file:read("a") or ""
    if file then
        file:close()
    end
    if text == file_text then
        return false
    end
    file_text, timed, sleepy = text, {}, {}
    for address, namespace, state, servers in text:gmatch("(%S+) (%S+) (%w+) ?([^\n]*)\n") do
        if tonumber(state) then
            timed[address] = { namespace = namespace, expiry = tonumber(state), servers = servers }
        else
            sleepy[address] = { namespace = namespace, is_asleep = state == "asleep" }
        end
    end
    return true
end

local function unexpired_holds()
    local holds = {}
    for address, hold in pairs(timed) do
        holds[address] = hold.expiry > os.time() and hold or nil
    end
    return holds
end

-- The table's key for the requests of visitors ends with a slash. That for routine checks has a digit after it.
local function visitors(tracked, address)
    return tracked[address .. "/"]
end

-- Returns the highest limit under which the queues with these lengths fit in the budget (max-min fairness).
local function fair_limit(budget, lengths)
    table.sort(lengths)
    for index, length in ipairs(lengths) do
        local share = budget // (#lengths - index + 1)
        if length >= share or index == #lengths then
            return share
        end
        budget = budget - length
    end
end

-- The budget is shared among the namespaces, and each namespace's part among its Services.
local function queue_limits(holds, tracked)
    local namespaces, totals, limits = {}, {}, {}
    for address, hold in pairs(holds) do
        local length = (visitors(tracked, address) or {}).conn_cur or 0
        local namespace = namespaces[hold.namespace] or { total = 0, lengths = {}, addresses = {} }
        namespaces[hold.namespace], namespace.total = namespace, namespace.total + length
        table.insert(namespace.lengths, length)
        table.insert(namespace.addresses, address)
    end
    for _, namespace in pairs(namespaces) do
        table.insert(totals, namespace.total)
    end
    local budget = fair_limit(requests_max, totals)
    for _, namespace in pairs(namespaces) do
        local limit = math.min(fair_limit(budget, namespace.lengths), requests_max // 2)
        for _, address in ipairs(namespace.addresses) do
            limits[address] = limit
        end
    end
    return limits
end

local function publish(holds, tracked)
    local held = {}
    for address, service in pairs(sleepy) do
        held[address] = service.is_asleep and service or nil
    end
    for address, hold in pairs(holds) do
        held[address] = hold
    end
    local limits = queue_limits(held, tracked)
    for address in pairs(sleepy) do
        limits[address] = limits[address] or "awake"
    end
    for address in pairs(published) do
        if not limits[address] then
            core.del_map(MAP, address)
        end
    end
    for address, limit in pairs(limits) do
        if published[address] ~= limit then
            core.set_map(MAP, address, tostring(limit))
        end
    end
    published = limits
end

local servers_by_address
local function servers_at(address)
    if not servers_by_address then
        servers_by_address = {}
        for _, backend in pairs(core.backends) do
            for _, server in pairs(backend.servers) do
                local host = (server:get_addr() or ""):match("^%[?(.-)%]?:%d+$") or ""
                servers_by_address[host] = servers_by_address[host] or {}
                table.insert(servers_by_address[host], server)
            end
        end
    end
    return servers_by_address[address] or {}
end

-- The report has a line for each hold that asks for one, with the number of requests that the servers are handling.
local function report_text(holds)
    local lines = {}
    for address, hold in pairs(holds) do
        local count = 0
        for each in hold.servers:gmatch("%S+") do
            for _, server in ipairs(servers_at(each)) do
                count = count + server:get_stats().scur
            end
        end
        lines[#lines + 1] = hold.servers ~= "" and ("%s %d\n"):format(address, count) or nil
    end
    return table.concat(lines)
end

local function replace_file(path, text)
    local file = io.open(path .. ".new", "w")
    if file then
        file:write(text)
        file:close()
        return os.rename(path .. ".new", path)
    end
end

local has_report = false
local function write_report(path, text)
    if text ~= "" then
        has_report = replace_file(path, text) or has_report
    elseif has_report then
        has_report = not os.remove(path)
    end
end

-- Reports each Service that has an open request, or has had a new one. The first use is reported at once, because a
-- request may be waiting for its Service to wake. Returns whether one is.
local request_counts, unreported, reported, reported_at = {}, {}, {}, 0
local function report_uses(path, tracked)
    local counts, is_new, is_waiting = {}, false, false
    local time = core.now()
    local now = time.sec * 1000 + time.usec // 1000
    for key, entry in pairs(tracked) do
        local address = key:match("^(.*)/$")
        if sleepy[address] then
            counts[address] = entry.conn_cnt
            if entry.conn_cur > 0 or entry.conn_cnt ~= request_counts[address] then
                unreported[address], is_new = entry.conn_cur, is_new or not reported[address]
                is_waiting = is_waiting or sleepy[address].is_asleep
            end
        end
    end
    request_counts = counts
    if is_new or math.abs(now - reported_at) >= USE_REPORT_MILLISECONDS then
        local lines = {}
        for address, count in pairs(unreported) do
            lines[#lines + 1] = ("%s %d\n"):format(address, count)
        end
        if #lines > 0 then
            replace_file(path, table.concat(lines))
        end
        unreported, reported, reported_at = {}, unreported, now
    end
    return is_waiting
end

local had_queues = false
local function poll(pid)
    local has_changed, holds = read_file(), unexpired_holds()
    local earlier, pause = published, POLL_MILLISECONDS - core.now().usec // 1000 % POLL_MILLISECONDS -- as other tasks
    local tracked = file_text ~= "" and core.backends[TABLE].stktable:dump() or {}
    local has_queues = report_uses(("%s/used-%d"):format(DIRECTORY, pid), tracked) or next(holds) ~= nil
    if has_changed or has_queues or had_queues then
        publish(holds, tracked)
    end
    had_queues = has_queues
    for address in pairs(holds) do
        if not tonumber(earlier[address] or "") then -- another thread may have just let a request pass, uncounted so far
            holds[address], pause = nil, NEW_HOLD_MILLISECONDS
        end
    end
    write_report(("%s/held-%d"):format(DIRECTORY, pid), report_text(holds))
    return pause
end

-- A new process holds requests from its first one on.
core.register_init(function()
    read_file()
    had_queues = true
    publish(unexpired_holds(), {})
end)

core.register_task(function()
    local info = core.get_info()
    requests_max = math.min(requests_max, info.Maxconn // 4)
    while true do
        local has_succeeded, result = pcall(poll, info.Pid)
        if not has_succeeded then -- without this task, no hold would end
            core.Warning("cannot update the held requests: " .. tostring(result))
        end
        core.msleep(has_succeeded and result or POLL_MILLISECONDS)
    end
end)
