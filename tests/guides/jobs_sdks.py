"""Runs awscli and both Python device SDKs of AWS against the node of jobs.sh, as the thing sdk-1."""
import json
import os
import queue
import subprocess
import sys

from AWSIoTPythonSDK.MQTTLib import AWSIoTMQTTThingJobsClient
from AWSIoTPythonSDK.core.jobs.thingJobManager import jobExecutionStatus as Status
from AWSIoTPythonSDK.core.jobs.thingJobManager import jobExecutionTopicReplyType as Reply
from AWSIoTPythonSDK.core.jobs.thingJobManager import jobExecutionTopicType as Topic
from awscrt import mqtt_request_response
from awsiot import ServiceStreamOptions, V2ServiceException, iotjobs, mqtt5_client_builder

THING, WAIT_S = "sdk-1", 30


def aws(line, *more, fails=None):
    done = subprocess.run([sys.executable, "-m", "awscli", *line.split(), *more], capture_output=True, text=True)
    assert fails in done.stderr if fails else done.returncode == 0, (line, done)
    print("aws", line, "->", fails or "ok")
    return json.loads(done.stdout or "{}")


def create(job, *more, document='{"n": 1}', fails=None):
    aws(f"iot create-job --job-id {job} --targets arn:aws:iot:local:0:thing/{THING}", "--document", document, *more, fails=fails)


def new_sdk():
    client = mqtt5_client_builder.mtls_from_path(
        endpoint="localhost", port=8884, cert_filepath="sdk-1.pem", pri_key_filepath="sdk-1.key", ca_filepath="ca.pem", client_id="other-id")
    client.start()
    jobs = iotjobs.IotJobsClientV2(client, mqtt_request_response.ClientOptions(3, 2, operation_timeout_in_seconds=WAIT_S))
    firsts, lists, opened = queue.Queue(), queue.Queue(), queue.Queue()
    streams = [
        jobs.create_next_job_execution_changed_stream(
            iotjobs.NextJobExecutionChangedSubscriptionRequest(thing_name=THING), ServiceStreamOptions(firsts.put, opened.put)),
        jobs.create_job_executions_changed_stream(
            iotjobs.JobExecutionsChangedSubscriptionRequest(thing_name=THING), ServiceStreamOptions(lists.put, opened.put)),
    ]
    for stream in streams:
        stream.open()
        opened.get(timeout=WAIT_S)
    create("new")
    assert firsts.get(timeout=WAIT_S).execution.job_document == {"n": 1}
    assert lists.get(timeout=WAIT_S).jobs["QUEUED"][0].job_id == "new"
    assert len(jobs.get_pending_job_executions(iotjobs.GetPendingJobExecutionsRequest(thing_name=THING)).result().queued_jobs) == 1
    start = iotjobs.StartNextPendingJobExecutionRequest(thing_name=THING, step_timeout_in_minutes=5)
    assert jobs.start_next_pending_job_execution(start).result().execution.version_number == 2
    described = jobs.describe_job_execution(iotjobs.DescribeJobExecutionRequest(thing_name=THING, job_id="new")).result()
    assert described.execution.status == "IN_PROGRESS"

    def update(version):
        return jobs.update_job_execution(iotjobs.UpdateJobExecutionRequest(
            thing_name=THING, job_id="new", status="SUCCEEDED", expected_version=version, include_job_execution_state=True))

    error = update(9).exception()
    assert isinstance(error, V2ServiceException) and error.modeled_error.code == "VersionMismatch", error
    assert update(2).result().execution_state.status == "SUCCEEDED"
    assert firsts.get(timeout=WAIT_S).execution is None and lists.get(timeout=WAIT_S).jobs == {}
    client.stop()
    print("awsiotsdk: notified, listed, started, described and updated")
    return client, jobs, streams


def old_sdk():
    client, messages = AWSIoTMQTTThingJobsClient("old-id", THING, QoS=1), queue.Queue()
    client.configureEndpoint("localhost", 8884)
    client.configureCredentials("ca.pem", "sdk-1.key", "sdk-1.pem")
    client.connect()
    keep = lambda _client, _data, message: messages.put(json.loads(message.payload))
    take = lambda: messages.get(timeout=WAIT_S)
    client.createJobSubscription(keep, Topic.JOB_NOTIFY_NEXT_TOPIC)
    client.createJobSubscription(keep, Topic.JOB_GET_PENDING_TOPIC, Reply.JOB_ACCEPTED_REPLY_TYPE)
    client.createJobSubscription(keep, Topic.JOB_START_NEXT_TOPIC, Reply.JOB_ACCEPTED_REPLY_TYPE)
    client.createJobSubscription(keep, Topic.JOB_UPDATE_TOPIC, Reply.JOB_ACCEPTED_REPLY_TYPE, "+")
    create("old")
    assert take()["execution"]["jobId"] == "old"
    client.sendJobsQuery(Topic.JOB_GET_PENDING_TOPIC)
    assert take()["queuedJobs"][0]["jobId"] == "old"
    client.sendJobsStartNext({"step": "1"}, stepTimeoutInMinutes=5)
    assert take()["execution"]["statusDetails"] == {"step": "1"}
    client.sendJobsUpdate("old", Status.JOB_EXECUTION_FAILED, expectedVersion=2, executionNumber=1, includeJobExecutionState=True)
    assert take()["executionState"]["status"] == "FAILED"
    assert "execution" not in take()
    client.disconnect()
    print("AWSIoTPythonSDK: notified, listed, started and updated")


def command_line():
    rate = {"maximumPerMinute": 50, "exponentialRate": {
        "baseRatePerMinute": 5, "incrementFactor": 1.5, "rateIncreaseCriteria": {"numberOfSucceededThings": 9}}}
    abort = {"criteriaList": [{"failureType": "ALL", "action": "CANCEL", "thresholdPercentage": 5.0, "minNumberOfExecutedThings": 20}]}
    create("cli", "--job-executions-rollout-config", json.dumps(rate), "--abort-config", json.dumps(abort))
    job = aws("iot describe-job --job-id cli")["job"]
    assert (job["jobExecutionsRolloutConfig"], job["abortConfig"]) == (rate, abort), job
    create("cli", fails="ResourceAlreadyExistsException")
    create("bad", document='{"operation": "install"}', fails="must name a signed release")
    thing = f"--thing-name {THING}"
    assert aws(f"iot-jobs-data get-pending-job-executions {thing}")["queuedJobs"][0]["jobId"] == "cli"
    assert aws(f"iot-jobs-data start-next-pending-job-execution {thing}")["execution"]["jobDocument"] == '{"n":1}'
    aws(f"iot-jobs-data update-job-execution {thing} --job-id cli --status IN_PROGRESS --status-details step=2")
    assert aws(f"iot-jobs-data describe-job-execution {thing} --job-id $next --include-job-document")["execution"]["versionNumber"] == 3
    assert aws(f"iot describe-job-execution {thing} --job-id cli")["execution"]["statusDetails"] == {"detailsMap": {"step": "2"}}
    assert len(aws(f"iot list-job-executions-for-thing {thing} --page-size 2")["executionSummaries"]) == 3
    assert len(aws("iot list-job-executions-for-job --job-id old --status FAILED")["executionSummaries"]) == 1
    assert aws("iot get-job-document --job-id cli")["document"] == '{"n": 1}'
    aws("iot delete-job --job-id cli", fails="InvalidStateTransitionException")
    aws("iot cancel-job --job-id cli --force --comment enough")
    aws(f"iot-jobs-data describe-job-execution {thing} --job-id cli", fails="TerminalStateException")
    aws("iot delete-job --job-id cli")
    assert [job["jobId"] for job in aws("iot list-jobs --status COMPLETED --page-size 2")["jobs"]] == ["flush-1", "new", "old"]


# awscrt 0.36 crashes in its own thread when these objects are freed, so they stay to the end.
kept = new_sdk()
old_sdk()
command_line()
os._exit(0)
