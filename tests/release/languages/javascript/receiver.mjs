// A receiver built on GitHub's and Shopify's official webhook libraries. It prints its port at startup. Each handler
// reports the event that it received in the response header X-Handled.
import { createServer } from "node:http";
import { text } from "node:stream/consumers";
import { createNodeMiddleware, Webhooks } from "@octokit/webhooks";
import "@shopify/shopify-api/adapters/node";
import { ApiVersion, DeliveryMethod, LogSeverity, shopifyApi } from "@shopify/shopify-api";

const secret = process.env.SECRET;

async function github(request, response) {
  const webhooks = new Webhooks({ secret });
  webhooks.on("issues.opened", ({ name, id }) => response.setHeader("X-Handled", `${name} ${id}`));
  await createNodeMiddleware(webhooks, { path: "/github" })(request, response);
}

async function shopify(request, response) {
  const { webhooks } = shopifyApi({
    apiKey: "key",
    apiSecretKey: secret,
    apiVersion: Object.values(ApiVersion)[0],
    hostName: "shop.example",
    isEmbeddedApp: false,
    logger: { level: LogSeverity.Error },
  });
  const callback = async (topic, _shop, _body, id) => response.setHeader("X-Handled", `${topic} ${id}`);
  webhooks.addHandlers({ ORDERS_PAID: { deliveryMethod: DeliveryMethod.Http, callbackUrl: "/shopify", callback } });
  // `process` throws after it has sent the response that rejects a request.
  await webhooks.process({ rawBody: await text(request), rawRequest: request, rawResponse: response }).catch(() => {});
}

const server = createServer((request, response) => (request.url === "/github" ? github : shopify)(request, response));
server.listen(0, "127.0.0.1", () => console.log(server.address().port));
