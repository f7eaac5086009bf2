# The smallest application that has the page's controller and models.
require "action_controller/railtie"
require "active_record/railtie"

class Shop < Rails::Application
  config.eager_load = false
  config.logger = Logger.new($stdout)
  config.secret_key_base = "k" * 32
  config.hosts.clear
  routes.append { post "hooks", to: "hooks#receive" }
end

ENV["DATABASE_URL"] = "postgresql://#{ENV['PGUSER']}@#{ENV['PGHOST']}:#{ENV['PGPORT']}/#{ENV['PGDATABASE']}"
Shop.initialize!
require_relative "models"
require_relative "hooks_controller"
run Shop
