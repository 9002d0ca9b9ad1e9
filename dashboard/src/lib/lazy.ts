/** Pages whose code loads on demand. */
import { lazy, type ComponentType } from "react";

const RETRY_MS = 2000;

const isServerUp = () =>
  fetch("healthz", { cache: "no-store" }).then(
    ({ status }) => status < 500,
    () => false,
  );

/** Waits for the server first: browsers remember a failed import until the page is reloaded. */
export const lazyPage = <Props>(load: () => Promise<{ default: ComponentType<Props> }>) =>
  lazy(async () => {
    while (!(await isServerUp())) await new Promise((resolve) => setTimeout(resolve, RETRY_MS));
    return load();
  });
