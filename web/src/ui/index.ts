// The components that all pages share. Buttons, inputs and tables are plain elements, which
// controls.css and content.css style.
export { Bytes, KeyLink } from "./bytes.tsx";
export { Command, CopyButton } from "./command.tsx";
export { Dialog } from "./dialog.tsx";
export { Badge, Field, Meter, Notice, Page, Panel, Stat, Tabs, type Tone } from "./parts.tsx";
export { Empty, ErrorNotice, Failure, Loaded, Loading } from "./states.tsx";
