-- Aborts a request as soon as data arrives after its deadline. Use `filter lua.deadline MILLISECONDS` in a backend.
-- HAProxy's own timeouts only limit inactivity.

local Deadline = { id = "deadline", flags = filter.FLT_CFG_FL_HTX }
Deadline.__index = Deadline

local function now_milliseconds()
    local now = core.now()
    return now.sec * 1000 + now.usec // 1000
end

function Deadline:new()
    return setmetatable({ ends = now_milliseconds() + self.milliseconds }, Deadline)
end

function Deadline:http_headers(txn, message)
    self:http_payload(txn)
    if message:is_resp() and txn.f:status() == 101 then
        self.ends = math.huge -- the deadline does not apply to a WebSocket
    else
        filter.register_data_filter(self, message.channel)
    end
end

function Deadline:http_payload(txn)
    if now_milliseconds() > self.ends then
        txn:done({ status = 504 })
    end
end

core.register_filter("deadline", Deadline, function(configured, arguments)
    configured.milliseconds = tonumber(arguments[1])
    return configured
end)
