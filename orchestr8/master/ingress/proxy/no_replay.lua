-- Responds with 502 if the server got a request and closed without responding. Use `filter lua.no_replay` in a backend
-- that stores the status of every response in txn.status.
--
-- HAProxy assumes that the server closed an idle connection, and silently closes the client's connection or refuses its
-- stream, which tells the client to send the request again. 2.6 does so for every request except the first of an
-- HTTP/1 connection, and 3.0 whenever the connection to the server was reused. No setting turns this off.

local NoReplay = { id = "no_replay", flags = filter.FLT_CFG_FL_HTX }
NoReplay.__index = NoReplay

local BAD_GATEWAY = "<html><body><h1>502 Bad Gateway</h1>\n"
    .. "The server returned an invalid or incomplete response.\n</body></html>\n"

function NoReplay:new()
    return setmetatable({}, NoReplay)
end

function NoReplay:start_analyze(txn, channel)
    if channel:is_resp() then -- HAProxy has connected to the server
        self.response, self.server = channel, ("%s:%s"):format(txn.sf:bc_dst(), txn.sf:bc_dst_port())
    end
end

local function is_open(channel)
    return channel:may_recv() or channel:is_full()
end

local function log_failure(txn, server)
    local path = txn.sf:capture_req_uri():gsub("^%a+://[^/]*", ""):gsub("%?.*", "")
    local line = '%s %s "%s" to %s failed: 502 SH'
    txn:log(core.err, line:format(txn.sf:src(), txn.sf:capture_req_method(), path, server))
    -- HAProxy has discarded its own line for the request log. request_log.py has the format.
    local now = txn.f:date(0, "us")
    local route = ("- %s %s 5 -"):format(txn.f:be_name(), txn:get_var("txn.to"))
    local outcome = ("%d %d 502 SH"):format(now // 1000, (now - txn:get_var("txn.started")) // 1000)
    local id, method = txn.f:unique_id(), txn.sf:capture_req_method()
    core.Debug(("[request %s %s %s %s %s ]"):format(route, outcome, id, method, path))
end

function NoReplay:end_analyze(txn, channel)
    if not self.response then
        return
    elseif not channel:is_resp() then
        self.is_client_open, self.is_server_open = is_open(channel), is_open(self.response)
        return
    end
    self.response = nil -- HAProxy calls this function again after the reply below
    local status = txn:get_var("txn.status") or 0
    local has_client_left = self.is_server_open and not self.is_client_open
    if has_client_left or status >= 200 or status == 101 then
        return
    end
    if not self.is_client_open then -- otherwise the server interrupted the upload, which HAProxy logs itself
        log_failure(txn, self.server)
    end
    local reply = txn:reply({ status = 502, reason = "Bad Gateway", body = BAD_GATEWAY })
    reply:add_header("content-type", "text/html")
    reply:add_header("cache-control", "no-cache")
    reply:add_header("connection", "close") -- the rest of an interrupted upload must not be read as a request
    txn:done(reply)
end

core.register_filter("no_replay", NoReplay, function(configured)
    return configured
end)
