// The key or the value of an open record: its decoded JSON, or its bytes.

import type { ComponentChildren, JSX } from "preact";
import { useState } from "preact/hooks";
import { apiAddress, Failure, readFile } from "../../api/client";
import { useOnce } from "../../api/poll";
import { versionWithId } from "../../api/registry";
import type { DecodedPreview, Preview, ShownRecord } from "../../api/types";
import { hexOf, integerOf, sentence, sizeText } from "../../lib/format";
import { isJson } from "../../lib/json";
import { JsonTree } from "../../parts/json";
import { Copy, Failed, Pick, saveFile, Warning } from "../../parts/layout";
import { VersionLink } from "../schemas/links";
import { readDecoded, recordPath } from "./save";
import type { PartName } from "./schemas";

/** Larger keys and values can only be downloaded. */
export const MAX_SHOWN_BYTES = 256 << 10;
export const TITLES = { key: "Key", value: "Value" };
const VIEWS = [
  ["json", "JSON"],
  ["text", "Text"],
  ["hex", "Hex"],
] as const;
type View = (typeof VIEWS)[number][0];
const FORMATS = { avro: "Avro", protobuf: "Protobuf", json_schema: "JSON", internal: "an internal record" };

interface Props {
  topic: string;
  record: ShownRecord;
  part: PartName;
}

interface DownloadProps extends Omit<Props, "part"> {
  part: PartName | "record";
  onFailure: (failure: Failure) => void;
  children: ComponentChildren;
}

/** Saves decoded JSON. A link cannot do that, because the request has the pasted schemas in its body. */
export function DecodedDownload({ topic, record, part, onFailure, children }: DownloadProps): JSX.Element {
  const save = (): Promise<void> =>
    readDecoded(topic, record, part).then(
      (json) => saveFile(`${topic}-${record.partition}-${record.offset}-${part}.json`, [json]),
      (error) => onFailure(Failure.of(error)),
    );
  return (
    <button type="button" class="link" onClick={save}>
      {children}
    </button>
  );
}

/** Names the schema that has decoded a part. */
function Origin({ topic, part, decoded }: { topic: string; part: PartName; decoded: DecodedPreview }): JSX.Element {
  const { format, schema_id, is_pasted } = decoded;
  // The id of a record with a pasted schema may belong to another registry.
  const find = async () => (schema_id == null || is_pasted ? undefined : versionWithId(schema_id, topic, part));
  const { data: version } = useOnce(find, [schema_id, is_pasted]);
  return (
    <p class="dim">
      Decoded as {FORMATS[format]}
      {is_pasted && " with the pasted schema"}
      {schema_id != null && `, schema id ${schema_id}`}
      {version && [": ", <VersionLink key="link" {...version} />]}.
    </p>
  );
}

function canShow({ decoded, text, is_cut }: Preview, view: View): boolean {
  return view === "json" ? Boolean(decoded) || isJson(text ?? "", is_cut) : view === "hex" || text != null;
}

function firstView(preview: Preview): View {
  if (preview.decoded) return "json";
  if (preview.hex != null || preview.text == null) return "hex";
  return canShow(preview, "json") ? "json" : "text";
}

function Content({ part, text, hex, view }: { part: PartName; text: string; hex: string; view: View }): JSX.Element {
  // A long key scrolls, so the keyboard must be able to reach it.
  const attributes = { "data-part": part, tabIndex: part === "key" ? 0 : undefined };
  if (view === "json") return <JsonTree text={text} {...attributes} />;
  return <pre {...attributes}>{view === "text" ? text : hex.replace(/../g, "$& ").trimEnd()}</pre>;
}

/** The preview with all of its decoded JSON, or with all of its bytes. */
async function withAll({ topic, record, part }: Props, preview: Preview, decoded?: DecodedPreview | null): Promise<Preview> {
  if (decoded) return { ...preview, decoded: { ...decoded, text: await readDecoded(topic, record, part), is_cut: false } };
  const bytes = new Uint8Array(await readFile(recordPath(topic, record), { part }));
  const text = preview.text && new TextDecoder("utf-8", { ignoreBOM: true }).decode(bytes);
  return { ...preview, is_cut: false, hex: preview.hex && hexOf(bytes), text };
}

export function Part(props: Props): JSX.Element {
  const preview = props.record[props.part];
  if (preview) return <Filled {...props} first={preview} />;
  return (
    <p class="item">
      <b>{TITLES[props.part]}</b> <i class="faint">null{props.part === "value" && ", a tombstone"}</i>
    </p>
  );
}

function Filled({ first, ...props }: Props & { first: Preview }): JSX.Element {
  const { topic, record, part } = props;
  const [preview, setPreview] = useState(first);
  const [wanted, setWanted] = useState(firstView(first));
  const [failure, setFailure] = useState<Failure>();
  const view = canShow(preview, wanted) ? wanted : "hex";
  const decoded = view === "json" ? preview.decoded : undefined;
  const { bytes, is_cut } = decoded ?? preview;
  const text = decoded?.text ?? preview.text ?? "";
  const hex = view === "hex" ? (preview.hex ?? hexOf(new TextEncoder().encode(text))) : "";
  const number = !preview.decoded && preview.hex && integerOf(preview.hex);
  const showAll = () => withAll(props, preview, decoded).then(setPreview, (error) => setFailure(Failure.of(error)));
  return (
    <div class="item">
      <div class="row wrap">
        <h3>{TITLES[part]}</h3>
        <span class="grow whole">
          {decoded ? (
            <DecodedDownload {...props} onFailure={setFailure}>
              Download JSON
            </DecodedDownload>
          ) : (
            <a href={apiAddress(recordPath(topic, record), { part })} download>
              Download {sizeText(bytes)}
            </a>
          )}
        </span>
        {!is_cut && <Copy text={view === "hex" ? hex : text} label={`Copy ${part}`} />}
        <Pick label={`Format of the ${part}`} options={VIEWS} value={wanted} onPick={setWanted} />
      </div>
      {view !== wanted && <p class="dim">This is not {wanted === "json" ? "JSON" : "UTF-8 text"}, so it is shown as hex.</p>}
      {preview.problem && (
        <Warning>
          The {part} is not decoded. <bdi>{sentence(preview.problem)}</bdi>
        </Warning>
      )}
      {decoded && <Origin topic={topic} part={part} decoded={decoded} />}
      {is_cut && (
        <p class="dim">
          These are the first 2 KiB.{" "}
          {bytes <= MAX_SHOWN_BYTES && (
            <button type="button" class="link" onClick={showAll}>
              Show all
            </button>
          )}
        </p>
      )}
      <Content part={part} text={text} hex={hex} view={view} />
      {number && (
        <p class="dim">
          As a big-endian integer: <code>{number}</code>
        </p>
      )}
      <Failed action={`Cannot read the ${part}`} failure={failure} />
    </div>
  );
}
