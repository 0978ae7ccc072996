-- Aborts a request once its body exceeds a limit. Use `filter lua.body_limit BYTES` in a backend.
-- HAProxy's own rules can only check Content-Length, which a chunked or HTTP/2 request need not have.

local BodyLimit = { id = "body_limit", flags = filter.FLT_CFG_FL_HTX }
BodyLimit.__index = BodyLimit

function BodyLimit:new()
    return setmetatable({ remaining = self.bytes }, BodyLimit)
end

function BodyLimit:http_headers(txn, message)
    if not message:is_resp() then
        if txn.f:req_hdr_cnt("content-length") == 0 then
            filter.register_data_filter(self, message.channel)
        end
    elseif txn.f:status() == 101 then
        self.remaining = math.huge -- the messages of a WebSocket are not a body
    end
end

function BodyLimit:http_payload(txn, message)
    local size = message:input() -- cheap, but it includes the trailers and their end marker
    self.remaining = self.remaining - (size <= self.remaining and size or #(message:body() or ""))
    if self.remaining < 0 then
        filter.unregister_data_filter(self, message.channel) -- otherwise HAProxy 2.6 does not send the response
        txn:done({ status = 413 })
    end
end

core.register_filter("body_limit", BodyLimit, function(configured, arguments)
    configured.bytes = tonumber(arguments[1])
    return configured
end)
