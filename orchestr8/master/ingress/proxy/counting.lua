-- Appends each site's new requests to a file, which the worker takes. A line has the form
--   SECONDS SITE REQUESTS ERRORS BUCKET...
-- It follows a line "# UID" with the UID of the site's namespace.
-- Lines hold increments, so the processes before and after a reload can share the file.
-- A second file gets a sample of the successful GETs, as lines of the form "UID HOST PATH".
-- counting.py defines FILE, PAGES_FILE, TABLE and COLUMNS.

local LOOK_MILLISECONDS = 200
local SESSION_SECONDS = 24 * 3600
local FILE_BYTES_MAX = 1024 * 1024 -- while no worker takes the file, counts wait in `pending`
local REQUESTS, ERRORS, FIRST_BUCKET = 1, 2, 3
local run = os.getenv("RUN") -- without signals, the supervisor gives each process a subdirectory
local path = run:gsub("/process%-%d+$", "") .. "/" .. FILE

-- Lua has no access to a backend's description, except in the configuration file.
local sites, uid_lines, section, backend_count = {}, {}, nil, 0
for line in io.lines("haproxy.cfg") do
    section = line:match("^backend (%S+)") or section
    local site = line:match("^  description (%S+)$")
    if site then
        sites[section], backend_count = site, backend_count + 1
    end
    local namespace, uid = line:match("^# namespace (%S+) (%S+)$")
    if namespace then
        uid_lines[namespace] = "# " .. uid .. "\n"
    end
end
local report_seconds = 2 + backend_count // 200 -- a report reads every backend, so many make it rarer

local seen, pending = {}, {}

local function add(site, column, counter, value, weight)
    local before = seen[counter] or 0
    if value ~= before then
        seen[counter] = value
        local row = pending[site] or {}
        pending[site] = row
        -- A stopping process empties its stick tables, so a counter can start again.
        row[column] = (row[column] or 0) + (value > before and value - before or value) * weight
    end
end

local function collect()
    for name, site in pairs(sites) do
        local stats = core.backends[name]:get_stats()
        add(site, REQUESTS, name, stats.req_tot, 1)
        add(site, ERRORS, name .. "/errors", stats.hrsp_5xx, 1)
    end
    for key, entry in pairs(core.backends[TABLE].stktable:dump()) do
        local name, bucket, weight = key:match("^(.*)/(%d+)/(%d+)$")
        if sites[name] then
            add(sites[name], FIRST_BUCKET + tonumber(bucket), key, entry.http_req_cnt, tonumber(weight))
        end
    end
end

local PATH_BYTES_MAX, PAGES_PER_REPORT, TOKEN_CHARS = 200, 20, 20
local pages_path = path:sub(1, -#FILE - 1) .. PAGES_FILE
local pages = {} -- for each site, a list of paths that is also a set

-- Links for a password reset or a private download have their secret in the path.
local function may_hold_secret(page)
    for word in page:gmatch("[%w_-]+") do
        local is_mixed = #word >= TOKEN_CHARS and word:find("%u") and word:find("%d")
        if is_mixed or word:find(("%w"):rep(TOKEN_CHARS)) or word:find(("[%x-]"):rep(TOKEN_CHARS)) then
            return true
        end
    end
    return not page:find("^/[%w/._~%%+,-]*$")
end

core.register_action("sample_page", { "http-res" }, function(txn)
    local site, page = sites[txn.f:be_name()], txn:get_var("txn.page")
    local own = pages[site] or {}
    if site and #own < PAGES_PER_REPORT and #page <= PATH_BYTES_MAX and not own[page] and not may_hold_secret(page) then
        pages[site], own[page], own[#own + 1] = own, true, page
    end
end)

-- Returns whether the lines were written.
local function append(name, lines)
    local file = #lines > 0 and io.open(name, "a")
    if not file then
        return false
    end
    file:setvbuf("no") -- a single write, which does not mix with those of another process
    local is_written = file:seek("end") < FILE_BYTES_MAX and file:write(table.concat(lines))
    file:close()
    return is_written
end

local function report_pages()
    local taken, lines = pages, {}
    pages = {}
    for site, own in pairs(taken) do
        local namespace, host = site:match("^([^/]*)/([^/]*)")
        for _, page in ipairs(uid_lines[namespace] and own or {}) do
            lines[#lines + 1] = ("%s %s %s\n"):format(uid_lines[namespace]:match("# (%S+)"), host, page)
        end
    end
    append(pages_path, lines)
end

local function report()
    collect()
    local lines = {}
    for site, row in pairs(pending) do
        for column = 1, COLUMNS do
            row[column] = row[column] or 0
        end
        local uid_line = uid_lines[site:match("^[^/]*")] or ""
        lines[#lines + 1] = ("%s%d %s %s\n"):format(uid_line, os.time(), site, table.concat(row, " "))
    end
    if append(path, lines) then
        pending = {}
    end
    report_pages()
end

-- The supervisor's script for retiring a process without signals ends it with os.exit.
local exit = os.exit
os.exit = function(code)
    pcall(report)
    exit(code)
end

-- A session on its own admin socket keeps a stopping process alive until it has reported its last requests. Unlike a
-- connection to a frontend, it does not count in CurrConns.
local function open_session()
    local socket = core.tcp()
    if socket:connect("unix@" .. run .. "/admin") then
        socket:send(("prompt\nset timeout cli %d\n"):format(2 * SESSION_SECONDS))
    end
    return socket
end

core.register_task(function()
    local socket = open_session()
    local opened_at, reported_at, is_done = os.time(), os.time(), false
    repeat
        core.msleep(LOOK_MILLISECONDS)
        local info = core.get_info()
        is_done = info.Stopping == 1 and info.CurrConns == 0
        if info.Stopping == 0 and os.time() - opened_at > SESSION_SECONDS then
            local expiring = socket
            socket, opened_at = open_session(), os.time()
            expiring:close()
        end
        if is_done or math.abs(os.time() - reported_at) >= report_seconds then
            reported_at = os.time()
            local is_reported, why = pcall(report)
            if not is_reported then
                core.Warning("cannot count requests: " .. tostring(why))
            end
        end
    until is_done
    socket:close()
end)
