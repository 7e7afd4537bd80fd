// Pages through a list whose responses have cursors.

import { h } from "./dom.js";

export class Pager {
  /** The cursors of the pages after the first, up to the current one. @type {string[]} */
  #cursors = [];
  #turned;

  /** @param {() => void} turned loads the page at the new cursor */
  constructor(turned) {
    this.#turned = turned;
  }

  /** @returns {string} the cursor of the current page, which is empty for the first */
  get cursor() {
    return this.#cursors.at(-1) ?? "";
  }

  reset() {
    this.#cursors = [];
  }

  /**
   * @param {string} total describes a list that has only one page
   * @param {string | undefined} next the cursor of the next page
   * @param {Date | undefined} at when the page was loaded
   * @returns {HTMLElement}
   */
  view(total, next, at) {
    const cursors = this.#cursors;
    const paged = Boolean(next) || cursors.length > 0;
    return h("div", { class: "footer", "data-key": "footer" },
      h("span", { class: "muted" }, paged ? `Page ${cursors.length + 1}` : total, ` · updated ${at?.toLocaleTimeString()}`),
      paged && h("button", { type: "button", disabled: !cursors.length, click: () => this.#turnTo(cursors.slice(0, -1)) }, "Previous"),
      paged && h("button", { type: "button", disabled: !next, click: () => this.#turnTo([...cursors, next ?? ""]) }, "Next"));
  }

  /** @param {string[]} cursors */
  #turnTo(cursors) {
    this.#cursors = cursors;
    this.#turned();
  }
}
