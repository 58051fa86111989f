// Names for the API's documents.

import type { GetReply, PostReply } from "./client";
import type { components } from "./schema";

type Schemas = components["schemas"];

export type Identity = GetReply<"whoami">;
export type Health = GetReply<"health">;
export type LoadHistory = GetReply<"load">;
export type QueryResult = PostReply<"query">;

export type Activity = GetReply<"clients">;
export type ClientLimit = Schemas["ClientLimit"];
export type ClusterEvent = Schemas["Event"];
export type Conflict = Schemas["ReplicationConflict"];
export type DeletedRecord = Schemas["DeletedRecord"];
export type Device = Schemas["Device"];
export type Grant = Schemas["Grant"];
export type Job = Schemas["Job"];
export type Node = Schemas["Node"];
export type OpStats = Schemas["OpStats"];
export type OwnerUsage = Schemas["OwnerUsage"];
export type RateLimit = Schemas["RateLimit"];
export type Rates = Schemas["Rates"];
export type Replication = Schemas["ReplicationStatus"];
export type ReplicationFlow = Schemas["ReplicationFlow"];
export type Schedule = Schemas["Schedule"];
export type Snapshot = GetReply<"snapshots">["snapshots"][number];
export type Span = Schemas["Span"];
export type Status = Schemas["Status"];
export type Trace = Schemas["Trace"];
export type Volume = Schemas["Volume"];
