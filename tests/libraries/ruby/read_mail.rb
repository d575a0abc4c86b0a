# Reads mail with the net-imap that comes with Ruby, as mail_room does; see ../expected.py.

require "net/imap"

def list_types(part)
  part.multipart? ? part.parts.flat_map { list_types(_1) } : ["#{part.media_type}/#{part.subtype}".downcase]
end

port, address, password = ARGV
imap = Net::IMAP.new("127.0.0.1", port: port.to_i)
imap.login(address, password)
imap.select("INBOX")
imap.uid_fetch(imap.uid_search(["UNSEEN"]).to_a, %w[ENVELOPE BODYSTRUCTURE RFC822]).each do |message|
  uid, source, structure = message.attr.values_at("UID", "RFC822", "BODYSTRUCTURE")
  puts ["message", uid, source.b.partition("\r\n\r\n").last.bytesize, *list_types(structure)].join(" ")
end
found = imap.uid_search(["SUBJECT", "Bestätigung".b], "UTF-8").to_a
puts ["found", *found].join(" ")
imap.uid_store(found, "+FLAGS", [:Flagged])
imap.uid_move(found, "Archive")
imap.logout
