import { CircleCheck, Info, OctagonAlert, TriangleAlert } from "lucide-react";
import type { ReactNode } from "react";

import { percent } from "../lib/format";

export type Tone = "neutral" | "info" | "good" | "warn" | "bad";

export const toneIcons = {
  neutral: Info,
  info: Info,
  good: CircleCheck,
  warn: TriangleAlert,
  bad: OctagonAlert,
};

// The tones of the states of the cluster, nodes, devices, jobs, volumes and replication.
const statesByTone: [Tone, string[]][] = [
  ["good", ["healthy", "up", "ready", "done", "streaming", "current"]],
  ["info", ["running", "converting", "removing", "pairing", "syncing", "sync-pending"]],
  [
    "warn",
    [
      "degraded",
      "warning",
      "suspect",
      "draining",
      "full",
      "paused",
      "waiting",
      "behind",
      "disconnected",
    ],
  ],
  ["bad", ["critical", "down", "failed", "unreachable", "refused", "clock-alarm", "held"]],
];

export function stateTone(state: string): Tone {
  return statesByTone.find(([, states]) => states.includes(state))?.[0] ?? "neutral";
}

export function Badge({ tone = "neutral", children }: { tone?: Tone; children: ReactNode }) {
  return <span className={`badge ${tone}`}>{children}</span>;
}

export function StateBadge({ state }: { state: string }) {
  return <Badge tone={stateTone(state)}>{state}</Badge>;
}

interface MeterProps {
  label: string;
  value: number;
  max: number;
  /** A "usage" meter changes colour as it fills. */
  kind: "usage" | "share" | "progress";
}

export function Meter({ label, value, max, kind }: MeterProps) {
  const fraction = max > 0 ? value / max : 0;
  const filled = Math.min(100, fraction * 100);
  const tone = kind !== "usage" || filled < 80 ? "info" : filled < 95 ? "warn" : "bad";
  return (
    <div
      className={`meter ${tone}`}
      role={kind === "progress" ? "progressbar" : "meter"}
      aria-label={label}
      aria-valuenow={Math.floor(filled)}
    >
      <div>
        <div style={{ width: `${filled}%` }} />
      </div>
      <span>{percent(fraction)}</span>
    </div>
  );
}

export function Notice(props: { tone: Tone; action?: ReactNode; children: ReactNode }) {
  const Icon = toneIcons[props.tone];
  const urgent = props.tone === "warn" || props.tone === "bad";
  return (
    <div className={`notice ${props.tone}`} role={urgent ? "alert" : undefined}>
      <Icon />
      <div>{props.children}</div>
      {props.action}
    </div>
  );
}

export function Swatch({ color }: { color: string }) {
  return <span className="swatch" style={{ color }} />;
}
