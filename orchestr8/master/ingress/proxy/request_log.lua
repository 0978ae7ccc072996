-- Reads HAProxy's log from a ring, removes secrets, and appends the requests to a file, which the worker takes.
-- api/network/request_log.py describes the lines of that file. request_log.py defines REQUESTS_FILE, RING and MAP.
--
-- A *flow* is one kind of outcome of one site, such as its 5xx responses. If a flow has too many requests, this script
-- puts a number N in a map, and HAProxy then logs only one of N. A flood therefore never reaches Lua.
do
    local LINES_PER_SECOND = 100 -- of each flow
    local LOG_BYTES_MAX = 4 * 1024 * 1024
    local METHOD_CHARS, PATH_CHARS = 20, 200
    local TIMEOUT_MILLISECONDS = 4000 -- a client that leaves sooner has probably just moved on
    local REPORTS_AFTER_REQUEST = 3 -- outlasts the sampling, which can leave out the last requests of a flood
    local CLIENT_LEFT, BAD_GATEWAY = 499, 502
    local END_MARK, END_MARKS_MAX = "end of the request log", 150
    -- An RFC 5424 header comes first. A line of no_replay.lua has "- " in place of the structured data.
    local LINE = "^<%d+>1 %S+ %S+ %S+ %S+ %S+ %-? ?%[request (%S+) (%S+) (%S+) (%S+) (%S+) (%d+) (%S+) (%S+) (%S+) (%S+)"
        .. " (%S+) ?(%S*)"

    local flows = {} -- by name, for the current second
    local sampled = {} -- the flow and the number for each key in the map
    local waiting, waiting_bytes, file_bytes = {}, 0, 0
    local used_bytes, unwritten = {}, {} -- by flow: its part of the file, and the requests that did not fit

    local function set_sampling(key, flow, every)
        sampled[key] = every > 1 and { flow = flow, every = every } or nil
        if every > 1 then
            core.set_map(MAP, key, tostring(every))
        else
            core.del_map(MAP, key)
        end
    end

    -- A flood is throttled as it begins, or it would overrun the ring, which all sites share.
    local function count(flow, key, weight)
        flows[flow] = (flows[flow] or 0) + weight
        local every = flows[flow] // LINES_PER_SECOND + 1
        if every >= 2 * (sampled[key] and sampled[key].every or 1) then
            set_sampling(key, flow, every)
        end
    end

    local function start_second()
        local counted, keys = flows, {}
        flows = {}
        for key, entry in pairs(sampled) do
            keys[key] = entry.flow
        end
        for key, flow in pairs(keys) do
            set_sampling(key, flow, (counted[flow] or 0) // LINES_PER_SECOND + 1)
        end
    end

    local function logged_path(path)
        path = without_secrets(path)
        return path == "" and "-" or path:gsub("[^!-~]", "."):sub(1, PATH_CHARS)
    end

    local function add(is_check, backend, key, kind, every, ended, duration, status, state, id, method, path)
        local site = sites[backend]
        local uid = site and uids[site:match("^[^/]*")]
        status, duration = tonumber(status) or 0, math.max(tonumber(duration) or 0, 0)
        local has_response = tonumber(kind) ~= nil
        local has_left = not has_response and state:sub(1, 1) == "C"
        if site then
            mark_active(backend, is_check == "1" and 1 or REPORTS_AFTER_REQUEST)
        end
        if site and is_check == "1" then
            adjust_count(site, REQUESTS, -1)
            adjust_count(site, ERRORS, status // 100 == 5 and -1 or 0)
        elseif site and has_left and state:sub(2, 2) == "H" and status < 500 and duration >= TIMEOUT_MILLISECONDS then
            adjust_count(site, ERRORS, tonumber(every) or 1)
        end
        if not uid or is_check == "1" then
            return
        end
        if has_left then
            status = CLIENT_LEFT
        elseif status < 100 then
            status = BAD_GATEWAY
        end
        local flow = site .. " " .. kind .. (has_response and "" or status)
        local weight = tonumber(every) or 1
        count(flow, kind == "-" and key or key .. "/" .. kind, weight)
        weight = weight + (unwritten[flow] or 0)
        -- A flow stops when it has as much of the file as is free, which leaves room for the others.
        if (used_bytes[flow] or 0) >= LOG_BYTES_MAX - file_bytes - waiting_bytes then
            unwritten[flow] = weight
            return
        end
        method = method:gsub("[^%w-]", "_"):sub(1, METHOD_CHARS)
        local text = ("%s %s %d %d %d %d %s %s %s\n"):format(
            uid, site, tonumber(ended) - duration, duration, status, weight, id, method, logged_path(path)
        )
        waiting[#waiting + 1], waiting_bytes = text, waiting_bytes + #text
        used_bytes[flow], unwritten[flow] = (used_bytes[flow] or 0) + #text, nil
    end

    local function write()
        local lines, bytes = waiting, waiting_bytes
        waiting, waiting_bytes = {}, 0
        local size = append(REQUESTS_FILE, lines, LOG_BYTES_MAX)
        if not size and file_bytes + bytes > 0 then -- nothing was written, but the worker may have taken the file
            local file = io.open(volume .. REQUESTS_FILE)
            size = file and file:seek("end")
            close(file)
        end
        size = size or 0
        if size < file_bytes + bytes then
            used_bytes = {}
        end
        file_bytes = size
    end

    before_exit(write)

    -- Returns whether the log has ended.
    local function read_ring(socket)
        while true do
            local line = socket:receive("*l")
            if not line then
                return false
            elseif line:find("[request ", 1, true) then
                pcall(add, line:match(LINE))
            elseif line:match("^<%d+>1 %S+ %S+ %S+ %S+ %S+ %- (.*)") == END_MARK then
                return true
            end
        end
    end

    local is_reading = true

    core.register_task(function()
        local options = "-w"
        while is_reading do
            local socket = open_session(("show events %s %s"):format(RING, options))
            if socket then
                is_reading, options = not read_ring(socket), "-w -n"
                pcall(write)
                socket:close()
            else
                is_reading = core.get_info().Stopping == 0
            end
            core.msleep(LOOK_MILLISECONDS)
        end
    end)

    core.register_task(function()
        local looks, marks = 0, 0
        while is_reading do
            sleep_until_next_look()
            looks = looks + 1
            pcall(write)
            if looks % (1000 // LOOK_MILLISECONDS) == 0 then
                start_second()
            end
            if has_drained then
                core.Debug(END_MARK) -- only the task that reads a socket can close it
                marks = marks + 1
                if marks > END_MARKS_MAX then -- the reader has stalled, and its session would keep the process alive
                    os.exit(0)
                end
            end
        end
    end)
end
