import { post } from "../api/client";
import type { Job } from "../api/types";
import { Action } from "../components/Action";
import { Meter, StateBadge } from "../components/Indicators";
import { Card } from "../components/Layout";

import { noValue, Table } from "../components/Table";
import { ago, byteRate, bytes, duration } from "../lib/format";

export function Jobs({ jobs }: { jobs: Job[] }) {
  return (
    <Card title="Jobs">
      <Table
        label="Jobs"
        rows={jobs}
        rowKey={(job) => job.device}

        columns={[
          { title: "Device", width: "72px", cell: (job) => <strong>{job.device}</strong> },
          {
            title: "State",
            value: (job) => job.state,
            width: "100px",
            cell: (job) => <StateBadge state={job.waiting ? "waiting" : job.state} />,
          },
          { title: "Job", cell: (job) => job.kind },
          {
            title: "Started",
            value: (job) => job.started_ns,
            cell: (job) => ago(job.started_ns / 1e6),
          },
          {
            title: "Progress",
            value: (job) =>
              job.state === "done" ? 1 : job.done_bytes / Math.max(1, job.total_bytes),
            width: "22%",
            cell: (job) => <Progress job={job} />,
          },
          {
            title: "Moved",
            value: (job) => job.done_bytes,
            layout: "end",
            cell: (job) => `${bytes(job.done_bytes)} of ${bytes(job.total_bytes)}`,
          },
          {
            title: "Rate",
            value: (job) => job.bytes_per_second,
            layout: "end",
            cell: (job) => (job.bytes_per_second ? byteRate(job.bytes_per_second) : noValue),
          },
          {
            title: "Time left",
            value: (job) => job.eta_seconds ?? undefined,
            layout: "end",
            cell: (job) => (job.eta_seconds ? duration(job.eta_seconds * 1e9) : noValue),
          },
          {
            title: "Actions",
            unsorted: true,
            layout: "end",
            cell: (job) => <JobActions job={job} />,
          },
        ]}
      />
    </Card>
  );
}

function Progress({ job }: { job: Job }) {
  const [value, max] = job.state === "done" ? [1, 1] : [job.done_bytes, job.total_bytes];
  return (
    <Meter
      kind="progress"
      label={`Progress of the job of device ${job.device}`}
      value={value}
      max={max}
    />
  );
}

function JobActions({ job: { device, kind, state } }: { job: Job }) {
  if (state !== "running" && state !== "paused") return noValue;
  const name = `the ${kind} of device ${device}`;
  const run = (verb: "pause" | "resume" | "cancel") => async () =>
    (await post(`jobs/${verb}`, { device })).text;
  return (
    <div className="row">
      {state === "running" ? (
        <Action key="pause" label="Pause" title={`Pause ${name}`} run={run("pause")}>
          <p>No data is moved until you resume the job.</p>
        </Action>
      ) : (
        <Action key="resume" label="Resume" title={`Resume ${name}`} run={run("resume")}>
          <p>The job continues where it was paused.</p>
        </Action>
      )}
      <Action
        label="Cancel"
        title={`Cancel ${name}`}
        confirm="Cancel the job"
        destructive
        run={run("cancel")}
      >
        <p>
          {kind === "rebuild"
            ? "The data that is not rebuilt yet keeps its reduced redundancy."
            : "The data that has moved stays where it is. A draining device takes writes again."}
        </p>
      </Action>
    </div>
  );
}
