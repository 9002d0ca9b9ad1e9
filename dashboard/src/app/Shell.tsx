import { useMutation } from "@tanstack/react-query";
import { BookOpen, Braces, Inbox, LogOut, Server, Workflow } from "lucide-react";
import { useEffect, useRef } from "react";
import { signOut, useIdentity } from "../api/session";
import { Boundary } from "../components/Boundary";
import { ErrorNotice } from "../components/Notice";
import { useRoute } from "../lib/route";
import logo from "./logo.svg";
import { Routes } from "./Routes";
import { ThemeSwitch } from "./ThemeSwitch";
import { useZone } from "./useZone";

const SECTIONS = [
  { path: "pipelines", label: "Pipelines", Icon: Workflow },
  { path: "dead-letters", label: "Dead letters", Icon: Inbox },
  { path: "cluster", label: "Cluster", Icon: Server },
  { path: "graphql", label: "GraphQL", Icon: Braces },
];

/** The navigation around every page. */
export function Shell() {
  const zone = useZone();
  const identity = useIdentity();
  const { segments } = useRoute();
  const leave = useMutation({ mutationFn: signOut });
  const main = useRef<HTMLElement>(null);
  const page = segments.slice(0, 3).join("/");
  useEffect(() => {
    main.current?.focus({ preventScroll: true });
    scrollTo(0, 0);
  }, [page]);

  return (
    <>
      <header className="top-bar">
        <a className="brand" href="#/" title={`Conveyor ${identity.serverVersion}`}>
          <img src={logo} alt="" width={26} height={26} />
          Conveyor
        </a>
        <nav aria-label="Main">
          {SECTIONS.map(({ path, label, Icon }) => (
            <a
              key={path}
              href={`#/${path}`}
              aria-current={path === (segments[0] ?? "pipelines") ? "page" : undefined}
            >
              <Icon />
              {label}
            </a>
          ))}
        </nav>
        <div className="row push">
          {identity.name !== identity.role && <span className="muted wide-only">{identity.name}</span>}
          <span className="badge" title="Your role">
            {identity.role}
          </span>
          <a className="icon-button" href="docs/" aria-label="REST API" title="REST API">
            <BookOpen />
          </a>
          <button className="link" title="Switch the time zone" onClick={zone.toggle}>
            {zone.utc ? "UTC" : "Local time"}
          </button>
          <ThemeSwitch />
          {identity.csrfToken && (
            <button
              className="icon-button"
              aria-label="Sign out"
              title="Sign out"
              onClick={() => leave.mutate()}
            >
              <LogOut />
            </button>
          )}
        </div>
      </header>
      <main ref={main} tabIndex={-1} className="page stack">
        <ErrorNotice error={leave.error} />
        <Boundary key={page}>
          <Routes segments={segments} />
        </Boundary>
      </main>
    </>
  );
}
