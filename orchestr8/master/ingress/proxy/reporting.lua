-- The start of the script that reports to the worker, through files in the pod's volume. counting.lua and
-- request_log.lua follow in the same chunk, and use these locals.

local LOOK_MILLISECONDS = 200
local SESSION_SECONDS = 20 * 24 * 3600 -- near HAProxy's longest timeout
local CONNECT_ATTEMPTS = 100
local TOKEN_CHARS = 20
local run = os.getenv("RUN") -- without signals, the supervisor gives each process a subdirectory
local volume = run:gsub("/process%-%d+$", "") .. "/"

-- Waking the process costs more than an idle task's work, so the tasks share their ticks. A timer may fire early.
local function sleep_until_next_look()
    core.msleep(LOOK_MILLISECONDS + 10 - (core.now().usec // 1000 + 10) % LOOK_MILLISECONDS)
end

-- Lua has no access to a backend's description, except in the configuration file.
local sites, uids, section, backend_count = {}, {}, nil, 0
for line in io.lines("haproxy.cfg") do
    section = line:match("^backend (%S+)") or section
    local site = line:match("^  description (%S+)$")
    if site then
        sites[section], backend_count = site, backend_count + 1
    end
    local namespace, uid = line:match("^# namespace (%S+) (%S+)$")
    if namespace then
        uids[namespace] = uid
    end
end

-- Links for a password reset or a private download have their secret in the path.
local function is_token(word)
    if #word < TOKEN_CHARS then
        return false
    end
    local is_mixed = word:find("%u") and word:find("%d")
    return is_mixed or word:find(("%w"):rep(TOKEN_CHARS)) or word:find(("[%x-]"):rep(TOKEN_CHARS))
end

-- Reveals the delimiters that are percent-encoded, up to three times over. Padding keeps every position as it was.
local DELIMITERS = { ["23"] = "?", ["2F"] = "/", ["3A"] = ":", ["3B"] = ";", ["3D"] = "=", ["3F"] = "?", ["40"] = "@" }
local function with_plain_delimiters(path)
    return (path:gsub("%%25", "\1\1%%"):gsub("%%25", "\1\1%%"):gsub("%%(%x%x)", function(code)
        return DELIMITERS[code:upper()] and "\1\1" .. DELIMITERS[code:upper()]
    end))
end

-- A path may contain a whole URL, with its login and its query.
local function without_login_and_query(path)
    local plain = with_plain_delimiters(path)
    local last = (plain:find("\1*[?;]") or #plain + 1) - 1
    local colon, at = plain:find(":", 1, true), plain:match("^.*[^\1]()\1*@")
    if colon and at and colon < math.min(at, last) then
        return path:sub(1, colon) .. "*" .. path:sub(at, last)
    end
    -- A password with a plain "?" has lost its "@" together with the query. A port has only digits.
    local password = plain:sub(1, last):match("^.*:\1*/\1*/[^/:]*:()[^/]*$")
    return password and plain:sub(password, last):find("%D") and path:sub(1, password - 1) .. "*" or path:sub(1, last)
end

local function without_value(segment)
    local equals = with_plain_delimiters(segment):find("=", 1, true)
    return equals and segment:sub(1, equals) .. "*"
end

local function without_secrets(path)
    if path:find("[%%:;=?]") then
        path = without_login_and_query(path):gsub("[^/]+", without_value)
    end
    return (path:gsub("[%w_-]+", function(word)
        return is_token(word) and "*" or word
    end))
end

local function close(resource)
    if resource then
        resource:close()
    end
end

-- Returns the file's new size, or nil if the lines were not written.
local function append(name, lines, bytes_max)
    local file = #lines > 0 and io.open(volume .. name, "a")
    if not file then
        return nil
    end
    file:setvbuf("no") -- a single write, which does not mix with those of another process
    local size = file:seek("end") < bytes_max and file:write(table.concat(lines)) and file:seek("end")
    file:close()
    return size or nil
end

-- Runs a command on this process's admin socket, and returns the socket, or nil. Unlike a connection to a frontend, the
-- session keeps a stopping process alive without counting in CurrConns. Just after a reload, the previous process still
-- accepts connections on the same socket.
local function open_session(command)
    local own_pid = tostring(core.get_info().Pid)
    for _ = 1, CONNECT_ATTEMPTS do
        local socket, pid = core.tcp(), nil
        if socket:connect("unix@" .. run .. "/admin") then
            socket:send(("set timeout cli %d; show info; %s\n"):format(SESSION_SECONDS, command))
            repeat
                local line = socket:receive("*l")
                pid = line and line:match("^Pid: (%d+)")
            until pid or not line
        end
        if pid == own_pid then
            socket:settimeout(SESSION_SECONDS)
            return socket
        end
        socket:close()
        core.msleep(1)
    end
end

-- The supervisor's script for retiring a process without signals ends it with os.exit.
local function before_exit(action)
    local exit = os.exit
    os.exit = function(code)
        pcall(action)
        exit(code)
    end
end
