<?php
// Submits a task, waits for its result, and cancels another. It prints what it saw as JSON.
use OpenAPI\Client\Api\TasksApi;
use OpenAPI\Client\Configuration;
use OpenAPI\Client\Model\Submission;

require 'GuzzleHttp/autoload.php';
spl_autoload_register(function ($class) {
    if (str_starts_with($class, 'OpenAPI\\Client\\')) {
        require 'lib/' . str_replace(['OpenAPI\\Client\\', '\\'], ['', '/'], $class) . '.php';
    }
});
foreach (glob('lib/{Api,Model}/*.php', GLOB_BRACE) as $file) {
    require_once $file;
}

$tasks = new TasksApi(null, (new Configuration())->setHost($argv[1]));

$submitted = $tasks->submit(new Submission(['type' => 'reports.build', 'data' => ['month' => '2030-01'], 'meta' => []]));
$ended = $tasks->task($submitted->getId(), wait: 30);
$later = $tasks->submit(new Submission(['type' => 'reports.build', 'run_at' => new DateTime('+1 day'), 'meta' => ['type' => 'php']]));
if (count($tasks->tasks(meta: ['type' => 'php'])->getTasks()) != 1) {
    exit('the filter meta has not found exactly one task');
}

echo json_encode([$ended->getQueue(), $ended->getResult(), $tasks->cancel($later->getId())->getStatus()]);
