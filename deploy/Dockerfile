# From the root of the repository: docker build --file deploy/Dockerfile --tag kontiki .

FROM rust:1.100-bookworm AS build
WORKDIR /source
COPY . .
RUN cargo build --locked --profile dist -p kontiki-server

FROM debian:bookworm-slim
COPY --from=build /source/target/dist/kontiki /usr/local/bin/
COPY deploy/kontiki-rejoin /usr/local/bin/
RUN install -d -o 2379 -g 2379 -m 700 /var/lib/kontiki
USER 2379:2379
WORKDIR /var/lib/kontiki
VOLUME /var/lib/kontiki
EXPOSE 2379 2380
ENTRYPOINT ["kontiki"]
CMD ["serve", "--listen-client-urls=http://0.0.0.0:2379", "--advertise-client-urls=http://localhost:2379"]
