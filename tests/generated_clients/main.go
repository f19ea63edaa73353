// Submits a task, waits for its result, and cancels another. It prints what it saw as JSON.
package main

import (
	"context"
	"encoding/json"
	"os"

	quorate "quorate"
)

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func main() {
	configuration := quorate.NewConfiguration()
	configuration.Servers = quorate.ServerConfigurations{{URL: os.Args[1]}}
	tasks, background := quorate.NewAPIClient(configuration).TasksAPI, context.Background()

	submission := quorate.NewSubmission("reports.build")
	submission.SetData(map[string]string{"month": "2030-01"})
	submitted, _, err := tasks.Submit(background).Submission(*submission).Execute()
	check(err)
	ended, _, err := tasks.Task(background, submitted.Id).Wait(30).Execute()
	check(err)

	later := quorate.NewSubmission("reports.build")
	later.SetRunAt(ended.CreatedAt.AddDate(1, 0, 0))
	submitted, _, err = tasks.Submit(background).Submission(*later).Execute()
	check(err)
	cancelled, _, err := tasks.Cancel(background, submitted.Id).Execute()
	check(err)

	check(json.NewEncoder(os.Stdout).Encode([]interface{}{ended.Queue, ended.Result, cancelled.Status}))
}
