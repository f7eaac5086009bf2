# Applies outbox.rb, the migration of schema/README.md.
require "active_record"
require_relative "outbox"

ActiveRecord::Base.establish_connection(adapter: "postgresql", min_messages: "error")
ActiveRecord::Migration.verbose = false
Outbox.migrate(:up)
puts 1
