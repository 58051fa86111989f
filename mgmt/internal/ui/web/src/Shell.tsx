import {
  Activity,
  ArrowLeftRight,
  ChartNoAxesGantt,
  History,
  Layers,
  LayoutDashboard,
  LogOut,
  Monitor,
  Server,
  SquareTerminal,
  SunMoon,
  Trash2,
  Users,
} from "lucide-react";
import { useEffect, useRef, useState } from "react";

import { useGet, useStatus } from "./api/client";
import { Brand } from "./components/Brand";
import { Notice, stateTone } from "./components/Indicators";
import { PageHeader } from "./components/Layout";
import { Name } from "./components/Name";
import { asError, Empty } from "./components/States";
import { href, useRoute } from "./lib/route";
import { toggleTheme } from "./lib/theme";
import { CapacityPage } from "./pages/Capacity";
import { ClientsPage } from "./pages/Clients";
import { DeletedPage } from "./pages/Deleted";
import { EventsPage } from "./pages/Events";
import { HealthPage } from "./pages/Health";
import { NodesPage } from "./pages/Nodes";
import { ReplicationPage } from "./pages/Replication";
import { SlowOperationsPage } from "./pages/SlowOperations";
import { SQLPage } from "./pages/SQL";
import { TeamsPage } from "./pages/Teams";
import { VolumesPage } from "./pages/Volumes";
import { useSession } from "./session";

const pages = [
  { path: "", title: "Health", Icon: Activity, Page: HealthPage },
  { path: "nodes", title: "Nodes and devices", Icon: Server, Page: NodesPage },
  { path: "clients", title: "Clients", Icon: Monitor, Page: ClientsPage },
  { path: "capacity", title: "Capacity", Icon: LayoutDashboard, Page: CapacityPage },
  { path: "volumes", title: "Volumes", Icon: Layers, Page: VolumesPage },
  { path: "deleted", title: "Deleted files", Icon: Trash2, Page: DeletedPage },
  { path: "teams", title: "Teams", Icon: Users, Page: TeamsPage },
  { path: "replication", title: "Replication", Icon: ArrowLeftRight, Page: ReplicationPage },
  { path: "events", title: "Events", Icon: History, Page: EventsPage },
  { path: "slow", title: "Slow operations", Icon: ChartNoAxesGantt, Page: SlowOperationsPage },
  { path: "sql", title: "SQL console", Icon: SquareTerminal, Page: SQLPage },
];

function focusHeading() {
  document.querySelector("h1")?.focus();
}

/** The navigation and the current page. */
export function Shell() {
  const { page } = useRoute();
  const status = useStatus();
  const Page = pages.find(({ path }) => path === page)?.Page ?? UnknownPage;

  // As after a page load, the keyboard and screen readers continue at the new page.
  const lastPage = useRef(page);
  useEffect(() => {
    if (lastPage.current !== page) focusHeading();
    lastPage.current = page;
  }, [page]);

  return (
    <div className="shell">
      <button className="skip primary" onClick={focusHeading}>
        Skip to content
      </button>
      <header className="sidebar">
        <div>
          <Brand caption={status.data?.cluster_id ?? "Cluster management"} />
          <nav aria-label="Pages">
            {pages.map(({ path, title, Icon }) => (
              <a key={path} href={href(path)} aria-current={path === page ? "page" : undefined}>
                <Icon />
                {title}
              </a>
            ))}
          </nav>
          <Account />
        </div>
      </header>
      <main>
        {page !== "" && <HealthAlert />}
        <Page />
      </main>
    </div>
  );
}

function Account() {
  const { identity, logOut } = useSession();
  const [error, setError] = useState<Error>();
  return (
    <div className="account">
      <div>
        <p>
          <Name>{identity.name}</Name>
        </p>
        <p className="muted">{identity.role}</p>
      </div>
      <button className="icon" title="Switch between light and dark" onClick={toggleTheme}>
        <SunMoon />
      </button>
      <button
        className="icon"
        title="Log out"
        onClick={() => void logOut().catch((thrown: unknown) => setError(asError(thrown)))}
      >
        <LogOut />
      </button>
      {error && (
        <div className="toast">
          <Notice tone="bad" action={<button onClick={() => setError(undefined)}>Close</button>}>
            You are still logged in: <Name>{error.message}</Name>
          </Notice>
        </div>
      )}
    </div>
  );
}

function HealthAlert() {
  const { data: health } = useGet("health");
  if (!health || health.state === "healthy") return null;
  const details = (
    <a className="button" href={href("")}>
      Show next steps
    </a>
  );
  const problems = health.reasons.filter((r) => r.severity !== "warning" && !r.consequence);
  return (
    <Notice tone={stateTone(health.state)} action={details}>
      <strong>The cluster is {health.state}:</strong>{" "}
      <Name>
        {problems
          .slice(0, 2)
          .map(({ text }) => text)
          .join("; ")}
      </Name>
      {problems.length > 2 && `; and ${problems.length - 2} more`}
    </Notice>
  );
}

function UnknownPage() {
  return (
    <>
      <PageHeader title="Not found" />
      <Empty title="This page does not exist">Choose one from the navigation.</Empty>
    </>
  );
}
