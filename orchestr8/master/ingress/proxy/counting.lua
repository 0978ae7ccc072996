-- Appends each site's new requests to a file, which the worker takes. A line has the form
--   SECONDS SITE REQUESTS ERRORS BUCKET...
-- It follows a line "# UID" with the UID of the site's namespace.
-- Lines hold increments, so the processes before and after a reload can share the file.
-- A second file gets a sample of the successful GETs, as lines of the form "UID HOST PATH".
-- counting.py defines FILE, PAGES_FILE, TABLE and COLUMNS.

local FILE_BYTES_MAX = 1024 * 1024 -- while no worker takes the file, counts wait in `pending`
local LOG_DELAY_MILLISECONDS = 50 -- for the log line of a request that has just been counted
local REQUESTS, ERRORS, FIRST_BUCKET = 1, 2, 3
local has_drained = false -- the process is stopping, and has no requests left
local report_seconds = 2 + backend_count // 200 -- a report can read every backend, so many make it rarer
local FULL_REPORT_SECONDS = 60 -- finds the requests whose log lines were lost

local seen, pending = {}, {}

-- Reading a backend's counters is slow, so a report reads only those that the request log has named.
local reports_left = {} -- by backend
local function mark_active(backend, reports)
    reports_left[backend] = math.max(reports_left[backend] or 0, reports)
end

-- request_log.lua also calls this, because HAProxy's counters include the masters' checks, and have no timeouts.
local function adjust_count(site, column, change)
    local row = pending[site] or {}
    pending[site], row[column] = row, (row[column] or 0) + change
end

local function add(site, column, counter, value, weight)
    local before = seen[counter] or 0
    if value ~= before then
        seen[counter] = value
        -- A stopping process empties its stick tables, so a counter can start again.
        adjust_count(site, column, (value > before and value - before or value) * weight)
    end
end

local function collect(is_full)
    local active = reports_left
    reports_left = {}
    for name in pairs(is_full and sites or active) do
        if (active[name] or 0) > 1 then
            mark_active(name, active[name] - 1)
        end
        local stats = core.backends[name]:get_stats()
        add(sites[name], REQUESTS, name, stats.req_tot, 1)
        add(sites[name], ERRORS, name .. "/errors", stats.hrsp_5xx, 1)
    end
    for key, entry in pairs(core.backends[TABLE].stktable:dump()) do
        local name, bucket, weight = key:match("^(.*)/(%d+)/(%d+)$")
        if sites[name] then
            add(sites[name], FIRST_BUCKET + tonumber(bucket), key, entry.http_req_cnt, tonumber(weight))
        end
    end
end

local PATH_BYTES_MAX, PAGES_PER_REPORT = 200, 20
local pages = {} -- for each site, a list of paths that is also a set

local function may_hold_secret(page)
    return without_secrets(page) ~= page or not page:find("^/[%w/._~%%+,-]*$")
end

core.register_action("sample_page", { "http-res" }, function(txn)
    local site, page = sites[txn.f:be_name()], txn:get_var("txn.page")
    local own = pages[site] or {}
    if site and #own < PAGES_PER_REPORT and #page <= PATH_BYTES_MAX and not own[page] and not may_hold_secret(page) then
        pages[site], own[page], own[#own + 1] = own, true, page
    end
end)

local function report_pages()
    local taken, lines = pages, {}
    pages = {}
    for site, own in pairs(taken) do
        local namespace, host = site:match("^([^/]*)/([^/]*)")
        for _, page in ipairs(uids[namespace] and own or {}) do
            lines[#lines + 1] = ("%s %s %s\n"):format(uids[namespace], host, page)
        end
    end
    append(PAGES_FILE, lines, FILE_BYTES_MAX)
end

-- A count is negative if a check was logged after the counters were read, and then waits for the next report.
local function write_counts()
    local lines, written = {}, {}
    for site, row in pairs(pending) do
        local counts = {}
        for column = 1, COLUMNS do
            counts[column] = math.max(row[column] or 0, 0)
        end
        if math.max(table.unpack(counts)) > 0 then
            local uid = uids[site:match("^[^/]*")]
            local uid_line = uid and "# " .. uid .. "\n" or ""
            lines[#lines + 1] = ("%s%d %s %s\n"):format(uid_line, os.time(), site, table.concat(counts, " "))
            written[site] = counts
        end
    end
    for site, counts in pairs(append(FILE, lines, FILE_BYTES_MAX) and written or {}) do
        for column, count in ipairs(counts) do
            adjust_count(site, column, -count)
        end
    end
    for site, row in pairs(pending) do
        local is_empty = true
        for _, count in pairs(row) do
            is_empty = is_empty and count == 0
        end
        pending[site] = not is_empty and row or nil
    end
    report_pages()
end

local function report(is_full)
    collect(is_full)
    core.msleep(LOG_DELAY_MILLISECONDS)
    write_counts()
end

before_exit(function()
    collect(true)
    write_counts()
end)

-- The session keeps a stopping process alive until it has reported its last requests.
core.register_task(function()
    local socket = open_session("prompt")
    local opened_at, reported_at, full_at = os.time(), os.time(), os.time()
    repeat
        sleep_until_next_look()
        local info = core.get_info()
        has_drained = info.Stopping == 1 and info.CurrConns == 0
        if info.Stopping == 0 and (not socket or os.time() - opened_at > SESSION_SECONDS // 2) then
            local expiring = socket
            socket, opened_at = open_session("prompt"), os.time()
            close(expiring)
        end
        if has_drained or math.abs(os.time() - reported_at) >= report_seconds then
            reported_at = os.time()
            local is_full = has_drained or math.abs(reported_at - full_at) >= FULL_REPORT_SECONDS
            full_at = is_full and reported_at or full_at
            local is_reported, why = pcall(report, is_full)
            if not is_reported then
                core.Warning("cannot count requests: " .. tostring(why))
            end
        end
    until has_drained
    close(socket)
end)
