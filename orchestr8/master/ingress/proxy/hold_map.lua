-- Keeps the held Services in a map, each with the number of requests that may wait for it, and reports on them.
--
-- The node's worker writes the file `holds` (worker/agent/node/request_holds.py). Each line has a cluster IP, its
-- namespace, the Unix time at which the hold expires and, if the worker waits for a report, the addresses of the
-- servers. A file reaches the processes of earlier configurations too, which the admin socket does not.

local DIRECTORY = (os.getenv("RUN") or "."):gsub("/process%-%d+$", "")
local MAP, TABLE = "held.map", "held"
local POLL_MILLISECONDS, NEW_HOLD_MILLISECONDS = 100, 15
local requests_max = tonumber(os.getenv("HOLD_REQUESTS_MAX")) or 4000 -- of all Services; one may use half

local published = {} -- the contents of the map

local function read_holds()
    local file, holds = io.open(DIRECTORY .. "/holds"), {}
    if file then
        for address, namespace, expiry, servers in file:read("a"):gmatch("(%S+) (%S+) (%d+) ?([^\n]*)\n") do
            holds[address] = tonumber(expiry) > os.time() and { namespace = namespace, servers = servers } or nil
        end
        file:close()
    end
    return holds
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
        local length = tracked[address] and tracked[address].conn_cur or 0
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

local function publish(limits)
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

local has_report = false
local function write_report(path, text)
    local file = text ~= "" and io.open(path .. ".new", "w")
    if file then
        file:write(text)
        file:close()
        has_report = os.rename(path .. ".new", path)
    elseif has_report then
        has_report = not os.remove(path)
    end
end

local function poll(report_path)
    local holds, earlier, pause = read_holds(), published, POLL_MILLISECONDS
    publish(queue_limits(holds, next(holds) and core.backends[TABLE].stktable:dump()))
    for address in pairs(holds) do
        if not earlier[address] then -- another thread may have just let a request pass, which no server counts yet
            holds[address], pause = nil, NEW_HOLD_MILLISECONDS
        end
    end
    write_report(report_path, report_text(holds))
    return pause
end

-- A new process holds requests from its first one on.
core.register_init(function() publish(queue_limits(read_holds(), {})) end)

core.register_task(function()
    local info = core.get_info()
    requests_max = math.min(requests_max, info.Maxconn // 4)
    while true do
        local has_succeeded, result = pcall(poll, ("%s/held-%d"):format(DIRECTORY, info.Pid))
        if not has_succeeded then -- without this task, no hold would end
            core.Warning("cannot update the held requests: " .. tostring(result))
        end
        core.msleep(has_succeeded and result or POLL_MILLISECONDS)
    end
end)
