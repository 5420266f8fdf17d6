import { render } from "preact";
import { App } from "./frame/app";
import "./styles/tokens.css";
import "./styles/parts.css";
import "./styles/frame.css";
import "./styles/pages.css";
import "./styles/phone.css";

const root = document.getElementById("app");
if (root) render(<App />, root);
