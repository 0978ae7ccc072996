-- Verifies the two htpasswd formats that crypt(3), and therefore HAProxy, does not support: $apr1$ and {SHA}.
-- `http-request lua.check_password` compares txn.password with txn.hash, and sets txn.authenticated if they match.
--
-- Source: Apache HTTP Server's documentation, "Password Formats". $apr1$ is MD5-crypt with another prefix.

local PASSWORD_BYTES_MAX = 255 -- htpasswd's own limit
local ALPHABET = "./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz"
local OUTPUT_ORDER = { { 1, 7, 13 }, { 2, 8, 14 }, { 3, 9, 15 }, { 4, 10, 16 }, { 5, 11, 6 }, { 12 } }

local function encode(digest)
    local text = ""
    for _, positions in ipairs(OUTPUT_ORDER) do
        local bits = 0
        for _, position in ipairs(positions) do
            bits = bits << 8 | digest:byte(position)
        end
        for _ = 0, #positions do
            text = text .. ALPHABET:sub((bits & 63) + 1, (bits & 63) + 1)
            bits = bits >> 6
        end
    end
    return text
end

local function apr1(converters, password, salt)
    local alternate = converters:digest(password .. salt .. password, "md5")
    local input = password .. "$apr1$" .. salt .. alternate:rep(#password // 16 + 1):sub(1, #password)
    local length = #password
    while length > 0 do
        input = input .. (length & 1 == 1 and "\0" or password:sub(1, 1))
        length = length >> 1
    end
    local digest = converters:digest(input, "md5")
    for round = 0, 999 do
        local middle = (round % 3 > 0 and salt or "") .. (round % 7 > 0 and password or "")
        input = round % 2 == 1 and password .. middle .. digest or digest .. middle .. password
        digest = converters:digest(input, "md5")
    end
    return "$apr1$" .. salt .. "$" .. encode(digest)
end

core.register_action("check_password", { "http-req" }, function(txn)
    local hash, password = txn:get_var("txn.hash"), txn:get_var("txn.password")
    if not password or #password > PASSWORD_BYTES_MAX then
        return
    end
    local salt = hash:match("^%$apr1%$([^$]*)%$")
    local computed = salt and apr1(txn.c, password, salt) or "{SHA}" .. txn.c:base64(txn.c:digest(password, "sha1"))
    -- Comparing digests keeps the duration of the comparison from revealing a part of the stored hash.
    if txn.c:digest(computed, "sha256") == txn.c:digest(hash, "sha256") then
        txn:set_var("txn.authenticated", true)
    end
end)
