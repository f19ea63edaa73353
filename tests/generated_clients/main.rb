# Submits a task, waits for its result, and cancels another. It prints what it saw as JSON.
require "openapi_client"

OpenapiClient.configure { |config| config.host = ARGV[0] }
tasks = OpenapiClient::TasksApi.new

submitted = tasks.submit(OpenapiClient::Submission.new(type: "reports.build", data: {month: "2030-01"}))
ended = tasks.task(submitted.id, wait: 30)
later = tasks.submit(OpenapiClient::Submission.new(type: "reports.build", run_at: (Time.now + 86_400).iso8601))

puts JSON.generate([ended.queue, ended.result, tasks.cancel(later.id).status])
