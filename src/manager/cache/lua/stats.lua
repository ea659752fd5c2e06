-- Writes what is shown at a pace of its own: the hub's stats and the topology.
-- KEYS: meta. ARGV: prefix, writer, stamp; then of each step a verb, a name and JSON. The verbs:
--   whole  the key of this name has this JSON
--   put    the mailbox with this address has it; '' removes the mailbox
--   clear, fill, swap  all mailboxes are written aside, and take the place of the old ones at once
local prefix, stamp = ARGV[1], ARGV[3]
local held = redis.pcall('HMGET', KEYS[1], 'writer', 'floor')
if held.err or held[1] ~= ARGV[2] then
  return {'lost'}
end
if held[2] and held[2] > stamp then
  return {'newer', held[2]}
end

local plain = string.gsub(stamp, '^0+(%d)', '%1')
local function publish(kind)
  redis.call('PUBLISH', prefix .. 'changes', '{"kind":"' .. kind .. '","id":"","revision":' .. plain .. ',"removed":false}')
end

local function hash(name)
  local key = prefix .. name
  local type = redis.call('TYPE', key).ok
  if type ~= 'hash' and type ~= 'none' then
    redis.call('UNLINK', key)
  end
  return key
end

local mailboxes, aside, touched = hash('mailboxes'), hash('mailboxes-next'), false
for i = 4, #ARGV, 3 do
  local verb, name, json = ARGV[i], ARGV[i + 1], ARGV[i + 2]
  if verb == 'whole' then
    local key = hash(name)
    local old = redis.call('HGET', key, 'json')
    redis.call('HSET', key, 'json', json, 'revision', plain)
    if old ~= json then
      publish(name)
    end
  elseif verb == 'put' and json == '' then
    touched = redis.call('HDEL', mailboxes, name) > 0 or touched
  elseif verb == 'put' then
    redis.call('HSET', mailboxes, name, json)
    touched = true
  elseif verb == 'clear' then
    redis.call('UNLINK', aside)
  elseif verb == 'fill' then
    redis.call('HSET', aside, name, json)
  elseif verb == 'swap' then
    touched = redis.call('UNLINK', mailboxes) > 0 or touched
    if redis.call('EXISTS', aside) == 1 then
      redis.call('RENAME', aside, mailboxes)
      touched = true
    end
  end
end
if touched then
  publish('mailboxes')
end
return {'ok'}
