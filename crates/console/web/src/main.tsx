import { render } from "preact";
import { App } from "./frame/app";
import { installSymbols } from "./frame/symbols";
import "./styles/tokens.css";
import "./styles/parts.css";
import "./styles/frame.css";
import "./styles/pages.css";
import "./styles/phone.css";

installSymbols();
const root = document.getElementById("app");
if (root) render(<App />, root);
