// Dialogs, and the steps of a change: send it, and after a lost answer find out whether it was made.

import type { ComponentChildren, JSX } from "preact";
import { useEffect, useId, useLayoutEffect, useMemo, useRef, useState } from "preact/hooks";
import { Failure } from "../api/client";
import { pause, reloadAll } from "../api/poll";
import { notice, overview, session } from "../frame/state";
import { hiddenExcerpt } from "../lib/visible";
import { Icon } from "./icon";
import { Copy, Failed, HiddenCharacters, Warning } from "./layout";

const CHECK_PAUSE_MS = 1000;

interface DialogProps {
  title: string;
  onClose: () => void;
  children: ComponentChildren;
}

export function Dialog({ title, onClose, children }: DialogProps): JSX.Element {
  const [element, id] = [useRef<HTMLDialogElement | null>(null), useId()];
  useLayoutEffect(() => {
    const dialog = element.current;
    dialog?.showModal();
    dialog?.querySelector<HTMLElement>("input, textarea, select[name=value]")?.focus();
    // Closing gives the focus back to the button that opened the dialog.
    return () => dialog?.close();
  }, []);
  return (
    <dialog ref={element} aria-labelledby={id} onCancel={onClose}>
      <header>
        <h2 id={id} class="grow">
          {title}
        </h2>
        <button type="button" class="plain" aria-label="Close" onClick={onClose}>
          <Icon name="close" />
        </button>
      </header>
      {children}
    </dialog>
  );
}

export interface Change {
  send: () => Promise<unknown>;
  /** Reads the current state, and says whether it has the change. */
  isMade: () => Promise<boolean>;
  /** Runs when the node has clearly refused the change. */
  refused?: () => void;
  /** Runs when the change is made. Returns the sentence that reports it. */
  done: () => string;
}

interface ChangeProps extends DialogProps {
  /** The text of the button that sends the change. */
  submit: string;
  /** Makes the change from the fields of the form. It throws an error for a wrong field. */
  prepare: (field: (name: string) => string) => Change;
  /** The command that makes the same change. It may throw an error while a field is wrong. */
  command?: (field: (name: string) => string) => string | undefined;
  isBlocked?: boolean;
  isDangerous?: boolean;
  /** Runs when the node refuses the change because its expected values are no longer current. */
  onConflict?: () => void;
}

type Step = "editing" | "sending" | "checking" | "made" | "not made" | "unknown";

/** Repeats the check until the node answers it, or the dialog is closed. */
async function check(change: Change, closed: AbortSignal): Promise<Step> {
  while (!closed.aborted) {
    await pause(CHECK_PAUSE_MS, closed);
    try {
      return (await change.isMade()) ? "made" : "not made";
    } catch (error) {
      if (!Failure.of(error).isTemporary) break;
    }
  }
  return "unknown";
}

/** `FormData` would turn the line breaks of a text into CRLF. */
function fieldsOf(form: HTMLFormElement | null): (name: string) => string {
  return (name) => (form?.elements.namedItem(name) as HTMLInputElement | null)?.value ?? "";
}

function Command({ line }: { line: () => string | undefined }): JSX.Element | null {
  try {
    const text = line();
    return text ? (
      <div class="row well">
        <code class="grow name">{text}</code>
        <Copy text={text} />
      </div>
    ) : null;
  } catch {
    return null;
  }
}

/** A form that makes one change. After a lost answer it reads the current state before it offers a retry. */
export function ChangeDialog(props: ChangeProps): JSX.Element {
  const [step, setStep] = useState<Step>("editing");
  const [failure, setFailure] = useState<Failure>();
  const [form, setForm] = useState<HTMLFormElement | null>(null);
  const [, setInputs] = useState(0);
  const closed = useMemo(() => new AbortController(), []);
  useEffect(() => () => closed.abort(), []);

  const make = async (change: Change): Promise<Step> => {
    try {
      await change.send();
      return "made";
    } catch (error) {
      if (!["lost", "uncertain"].includes(Failure.of(error).code)) {
        change.refused?.();
        throw error;
      }
      setStep("checking");
      return check(change, closed.signal);
    }
  };
  const submit = async (form: HTMLFormElement): Promise<void> => {
    setFailure(undefined);
    setStep("sending");
    try {
      const change = props.prepare(fieldsOf(form));
      const result = await make(change);
      if (result !== "made") return setStep(result);
      notice.value = change.done();
      props.onClose();
    } catch (error) {
      setFailure(Failure.of(error));
      setStep("editing");
      if (["changed", "has_members"].includes(Failure.of(error).code)) props.onConflict?.();
    } finally {
      reloadAll();
    }
  };
  const isDisabled = props.isBlocked || step === "sending" || step === "checking";
  const onSubmit = (event: SubmitEvent): void => {
    event.preventDefault();
    if (!isDisabled) void submit(event.currentTarget as HTMLFormElement);
  };
  return (
    <Dialog title={props.title} onClose={props.onClose}>
      <form ref={setForm} onSubmit={onSubmit} onInput={() => setInputs((count) => count + 1)}>
        {props.children}
        <Command line={() => props.command?.(fieldsOf(form))} />
        <Failed action={`${props.submit} failed`} failure={failure} />
        <div role="status">
          {step === "checking" && <Warning>The response was lost. Reading the current state…</Warning>}
          {step === "unknown" && (
            <Warning>The response was lost, and the current state cannot be read. The change may have been made.</Warning>
          )}
          {step === "not made" && <Warning>The response was lost, and the current state does not show the change.</Warning>}
        </div>
        <footer>
          <button type="button" onClick={props.onClose}>
            Cancel
          </button>
          <button type="submit" class={props.isDangerous ? "danger" : "main"} disabled={isDisabled}>
            {step === "not made" ? "Try again" : step === "unknown" ? "Send again anyway" : props.submit}
          </button>
        </footer>
      </form>
    </Dialog>
  );
}

export function Field({ label, hint, children }: { label: string; hint?: string; children: ComponentChildren }): JSX.Element {
  const element = useRef<HTMLDivElement | null>(null);
  const [unusualText, setUnusualText] = useState("");
  const inspect = (): void => {
    const control = element.current?.querySelector<HTMLInputElement>("textarea, input:not([type=password])");
    // Ordinary text causes no render.
    setUnusualText(control && hiddenExcerpt(control.value) ? control.value : "");
  };
  useEffect(inspect);
  return (
    <div class="field" ref={element} onInput={inspect}>
      {/* biome-ignore lint/a11y/noLabelWithoutControl: the children are the control */}
      <label>
        <span>{label}</span>
        {children}
      </label>
      {hint && <small>{hint}</small>}
      <HiddenCharacters text={unusualText} />
    </div>
  );
}

/** The reason why a user cannot do an operation, if it is among the missing rights. */
export function lacks(missing: string[] | undefined, operation: string, on: string): string | undefined {
  return missing?.includes(operation) ? `Needs ${operation} on the ${on}` : undefined;
}

/** The reason why the metadata cannot be changed now. */
export function noController(): string | undefined {
  return overview.value && overview.value.controller == null ? "No controller has a majority" : undefined;
}

/** The reason why a change that needs this right on the cluster cannot be made now. */
export function blockedBy(operation: string): string | undefined {
  return lacks(session.value?.missing_rights, operation, "cluster") ?? noController();
}
