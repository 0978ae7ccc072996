-- Asks an auth service whether a request may proceed. See forward_auth.py for the rules around this action.
--
-- Reads txn.auth_method, txn.auth_target, txn.auth_request1... ("name:value") and txn.auth_wanted (header names).
-- Sets txn.auth_response1... (the wanted headers), txn.auth_cookie1..., txn.auth_challenge and txn.auth_status.
-- HAProxy continues after a Lua error, so txn.auth_status is set last and the rules reject a request without it.

local RELAY = "unix@../auth"
local NOT_FORWARDED = {
    "connection", "expect", "http2-settings", "keep-alive", "proxy-connection", "te", "trailer", "transfer-encoding",
    "upgrade",
}

local function percent_encode(character)
    return string.format("%%%02X", character:byte())
end

local function build_request(txn, backend)
    local overrides, number = {}, 1
    while txn:get_var("txn.auth_request" .. number) do
        local name, value = txn:get_var("txn.auth_request" .. number):match("^([^:]+):(.*)$")
        overrides[name], number = value, number + 1
    end
    for _, name in ipairs(NOT_FORWARDED) do
        overrides[name] = ""
    end
    local method = txn:get_var("txn.auth_method")
    overrides["content-length"] = method == "POST" and "0" or ""
    overrides["x-orchestr8-backend"] = backend

    local lines = { method .. " " .. txn:get_var("txn.auth_target"):gsub("[^!-~]", percent_encode) .. " HTTP/1.1" }
    local function add_header(name, value)
        local line = name .. ": " .. value
        assert(not line:find("\r", 1, true) and not line:find("\n", 1, true), "a header contains a line break")
        lines[#lines + 1] = line
    end
    for name, values in pairs(txn.http:req_get_headers()) do
        -- CGI and WSGI applications cannot tell an underscore from a dash.
        if not overrides[name] and not overrides[name:gsub("_", "-")] then
            for index = 0, #values do
                add_header(name, values[index])
            end
        end
    end
    for name, value in pairs(overrides) do
        if value ~= "" then
            add_header(name, value)
        end
    end
    return table.concat(lines, "\r\n") .. "\r\n\r\n"
end

-- Returns the status and the values of each header, or nil. The relay has already checked their syntax and size.
local function read_response(socket)
    local status, headers = (socket:receive("*l") or ""):match("^HTTP/1%.%d (%d%d%d)"), {}
    while status do
        local line = socket:receive("*l")
        if line == "" then
            return tonumber(status), headers
        end
        local name, value = (line or ""):match("^([^:]+):%s*(.*)$")
        if not name then
            return nil
        end
        name = name:lower()
        headers[name] = headers[name] or {}
        table.insert(headers[name], value)
    end
end

local function store_header(txn, variable, values)
    local joined = table.concat(values or {}, ", ")
    if joined ~= "" then
        txn:set_var(variable, joined)
    end
end

core.register_action("forward_auth", { "http-req" }, function(txn, backend, seconds)
    local request, socket = build_request(txn, backend), core.tcp()
    local status, headers
    socket:settimeout(tonumber(seconds))
    if socket:connect(RELAY) and socket:send(request) then
        status, headers = read_response(socket)
    end
    socket:close()
    if not status then
        txn:set_var("txn.auth_status", 504)
        return
    end
    local number = 0
    for name in (txn:get_var("txn.auth_wanted") or ""):gmatch("%S+") do
        number = number + 1
        store_header(txn, "txn.auth_response" .. number, headers[name])
    end
    for index, cookie in ipairs(headers["set-cookie"] or {}) do
        txn:set_var("txn.auth_cookie" .. index, cookie)
    end
    store_header(txn, "txn.auth_challenge", headers["www-authenticate"])
    txn:set_var("txn.auth_status", status)
end, 2)

-- `orchestr8 status` reads this line.
core.register_action("log_auth_failure", { "http-req" }, function(txn, ingress)
    local status = txn:get_var("txn.auth_status")
    if status then -- there is none if the client has disconnected
        local line = "auth service of ingress %s failed at %d with status %d"
        txn:log(core.err, line:format(ingress, core.now().sec, status))
    end
end, 1)
