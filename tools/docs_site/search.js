// Browsers refuse web workers on pages that are opened from a folder. There, the search runs in a hidden frame instead.
if (location.protocol === "file:") {
  // As between a page and a worker, each message is a copy, and arrives after the sender has finished its work.
  const later = (data, receive) => {
    const copy = structuredClone(data);
    setTimeout(() => receive(copy));
  };

  window.Worker = class {
    constructor(address) {
      this.frame = document.createElement("iframe");
      this.frame.hidden = true;
      document.body.append(this.frame);
      const { contentWindow: inside, contentDocument: page } = this.frame;
      inside.postMessage = (data) => later(data, (copy) => this.onmessage?.({ data: copy }));
      this.loaded = new Promise((resolve) => {
        const script = page.createElement("script");
        script.src = new URL(address, location.href);
        script.onload = () => resolve(inside);
        page.body.append(script);
      });
    }

    postMessage(data) {
      this.loaded.then((inside) => later(data, (copy) => inside.dispatchEvent(new MessageEvent("message", { data: copy }))));
    }

    terminate() {
      this.frame.remove();
    }
  };
}
